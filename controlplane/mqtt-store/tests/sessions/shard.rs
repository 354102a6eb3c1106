//! A shard as the inbox sees it.

use model::inbox::{Body, Down, Handed, Interest, Open, Request, Resumed, Up};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Default)]
pub struct Shard {
    pub epoch: u64,
    pub ups: VecDeque<Up>,
    pub downs: VecDeque<Down>,
    pub lines: BTreeMap<u64, Line>,
    pub interests: BTreeSet<Interest>,
    pub wills: Vec<Body>,
    /// The member that gets a group's waiting messages.
    pub member: Option<u64>,
    pub mistake: Option<Mistake>,
}

/// A planted fault in the way that unanswered requests are repeated.
#[derive(Clone, Copy)]
pub enum Mistake {
    RepeatsAsNew,
    Swaps,
}

#[derive(Default)]
pub struct Line {
    opening: Option<Open>,
    unanswered: VecDeque<(u64, Request)>,
    number_last: u64,
    delivered: u64,
    is_closed: bool,
    /// As last reported.
    pub has_long_backlog: Option<bool>,
    /// For the client.
    pub events: VecDeque<Event>,
}

#[derive(Debug)]
pub enum Event {
    Done(Request),
    Refused(Request),
    Down(Down),
}

impl Shard {
    /// Begins a new uplink.
    pub fn hello(&mut self) {
        self.lines
            .values_mut()
            .zip(self.mistake.iter().cycle())
            .for_each(|(line, mistake)| line.spoil(*mistake));
        let lines = || self.lines.iter().filter(|(_, line)| !line.is_closed);
        let connections = (lines().filter(|(_, line)| line.opening.is_none()))
            .map(|(&connection, line)| Resumed { connection, delivered: line.delivered })
            .collect();
        self.ups = [Up::Hello { epoch: self.epoch, connections }].into();
        for (&connection, line) in lines() {
            self.ups.extend(line.opening.clone().map(|open| Up::Open { connection, open: open.into() }));
            let requests = line.unanswered.iter().cloned();
            self.ups.extend(requests.map(|(number, request)| Up::Request { connection, number, request }));
        }
        self.downs.clear();
        self.interests.clear();
    }

    pub fn open(&mut self, connection: u64, open: Open) {
        self.lines.insert(connection, Line { opening: Some(open.clone()), ..Line::default() });
        self.ups.push_back(Up::Open { connection, open: open.into() });
    }

    pub fn request(&mut self, connection: u64, request: Request) {
        let Some(line) = self.lines.get_mut(&connection).filter(|line| !line.is_closed) else { return };
        line.number_last += 1;
        line.unanswered.push_back((line.number_last, request.clone()));
        self.ups.push_back(Up::Request { connection, number: line.number_last, request });
    }

    pub fn take(&mut self, down: Down) {
        match down {
            Down::Interest(interest, true) => assert!(self.interests.insert(interest)),
            Down::Interest(interest, false) => assert!(self.interests.remove(&interest)),
            Down::Available(_) | Down::WantsReturns => {}
            Down::Sync(number) => self.ups.push_back(Up::Synced(number)),
            Down::Hand { ticket, group, messages, .. } => {
                let outcome =
                    if group.is_some() { self.member.map(Handed::Member) } else { Some(Handed::Sent) };
                let outcomes = messages.iter().filter_map(|_| outcome).collect();
                // The name of its session follows a will.
                let will = |body: Body| Body(body.0.iter().copied().take_while(|byte| *byte != 0).collect());
                self.wills.extend(messages.into_iter().filter(|_| group.is_none()).map(|it| will(it.1)));
                self.ups.push_back(Up::Handed { ticket, outcomes });
            }
            Down::Opened { connection, .. }
            | Down::Done { connection, .. }
            | Down::Refused { connection, .. }
            | Down::Deliver { connection, .. }
            | Down::Release { connection, .. }
            | Down::Backlog { connection, .. }
            | Down::Closed { connection, .. } => self.lines.get_mut(&connection).unwrap().take(down),
        }
    }
}

impl Line {
    fn spoil(&mut self, mistake: Mistake) {
        let (numbers, requests): (Vec<_>, Vec<_>) = self.unanswered.drain(..).unzip();
        let shift = numbers.len() as u64;
        match mistake {
            Mistake::RepeatsAsNew => {
                self.unanswered.extend(numbers.iter().map(|it| it + shift).zip(requests))
            }
            Mistake::Swaps => self.unanswered.extend(numbers.into_iter().zip(requests.into_iter().rev())),
        }
        self.number_last = self.unanswered.back().map_or(self.number_last, |(number, _)| *number);
    }

    fn take(&mut self, down: Down) {
        assert!(!self.is_closed, "{down:?} follows Closed");
        match &down {
            Down::Opened { .. } => assert!(self.opening.take().is_some()),
            Down::Closed { .. } => self.is_closed = true,
            Down::Backlog { is_long, .. } => return self.has_long_backlog = Some(*is_long),
            Down::Done { number, .. } => return self.finish(*number),
            Down::Refused { number, .. } => {
                self.finish(number - 1);
                return self.events.extend(self.unanswered.pop_front().map(|(_, it)| Event::Refused(it)));
            }
            Down::Deliver { delivery: model::inbox::Delivery { sequence, .. }, .. }
            | Down::Release { sequence, .. } => {
                assert!(*sequence > self.delivered, "nothing is repeated on one connection");
                self.delivered = *sequence;
            }
            _ => {}
        }
        self.events.push_back(Event::Down(down));
    }

    fn finish(&mut self, through: u64) {
        let count = self.unanswered.iter().take_while(|(number, _)| *number <= through).count();
        self.events.extend(self.unanswered.drain(..count).map(|(_, request)| Event::Done(request)));
    }
}
