//! Moves items from one mailbox to another, once and in order, wherever the two are.
//!
//! The source offers the front of a tray and waits for the answer. The target stores the last sequence that
//! it took from each source. So an offer can be repeated at any time, and none leaves a gap.

use crate::machine::queues::batch;
use crate::machine::{Inbox, RETRY_MS, Timer};
use crate::mailbox::{Effect, Mailbox, first_sequence};
use crate::record::{Change, Id, Item, Stage};
use crate::wire::{Letter, Note};
use base::ids::NodeId;
use mqtt_store::{WhenFull, ms};

/// The state of a tray that cannot simply be offered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// Waits for the answer with this ticket, for a link, or for news of the target.
    Open(u64),
    /// The target has the items up to this sequence.
    Answered(u64),
    Paused,
    /// The pause is over.
    Probe,
}

impl Inbox {
    pub(super) fn forward(&mut self, source: &mut Mailbox) {
        while let Some(&target) = source.work.due.first() {
            let before = self.offers.remove(&(target, source.id));
            if let Some(offer) = self.advance(source, target, before) {
                self.offers.insert((target, source.id), offer);
            }
            source.work.due.remove(&target);
        }
    }

    fn advance(&mut self, source: &mut Mailbox, target: Id, offer: Option<Offer>) -> Option<Offer> {
        if let Some(Offer::Answered(through)) = offer {
            let sequences = source.contents.items(target).map(|(sequence, _)| sequence);
            for sequence in sequences.take_while(|&sequence| sequence <= through).collect::<Vec<_>>() {
                source.remove(&mut self.store, target, sequence);
            }
        }
        let owner = self.directory.get(target).map(|entry| entry.placement.owner);
        if owner.is_some() && !self.directory.receives(target) {
            for item in source.remove_if(&mut self.store, target, |_| true) {
                self.return_to_group(source, item);
            }
        }
        if source.contents.fill(target).messages == 0 {
            return None;
        }
        if matches!(offer, Some(Offer::Open(_) | Offer::Paused)) {
            return offer;
        }
        let ticket = self.next_number();
        if let Some(owner) = owner.filter(|&owner| self.reaches(owner)) {
            let items = batch(source, target, offer == Some(Offer::Probe));
            let items = items.map(|(sequence, item)| (sequence, item.clone())).collect();
            let note = Note::Offer { source: source.id, target, ticket, items };
            source.work.effects.push(Effect::Node(owner, Letter::new(note, &self.store)));
        }
        Some(Offer::Open(ticket))
    }

    pub(super) fn on_offer(
        &mut self,
        from: NodeId,
        source: Id,
        target: Id,
        ticket: u64,
        items: Vec<(u64, Item)>,
    ) {
        let answer = |through| Note::Taken { source, target, ticket, through };
        let is_valid = self.placement(source).is_some()
            && self.directory.receives(target)
            && items.iter().all(|(_, item)| self.store.has(item.body));
        let taken = self.with(target, |inbox, mailbox| {
            let through =
                (is_valid && inbox.is_active(mailbox)).then(|| inbox.take(mailbox, source, items))??;
            mailbox.work.effects.push(Effect::Node(from, Letter::new(answer(through), &inbox.store)));
            Some(())
        });
        if taken.flatten().is_none() {
            self.send(from, answer(0));
        }
    }

    /// Returns the last of these sequences that the mailbox has now.
    fn take(&mut self, mailbox: &mut Mailbox, source: Id, items: Vec<(u64, Item)>) -> Option<u64> {
        let before = mailbox.contents.taken().get(&source).copied();
        let mut through = None;
        for (sequence, item) in items {
            if Some(sequence) > before {
                if self.settings.when_full == WhenFull::Refuse && !self.can_accept(mailbox, &item) {
                    break;
                }
                self.accept(mailbox, item);
            }
            through = Some(sequence);
        }
        if through > before {
            mailbox.change(&mut self.store, Change::Taken(source, through));
            self.sweep_sources(mailbox);
        }
        through
    }

    /// Forgets the sources that can repeat nothing, each time that the number of sources has doubled.
    fn sweep_sources(&mut self, mailbox: &mut Mailbox) {
        if mailbox.contents.taken().len() <= 2 * mailbox.work.sources_swept {
            return;
        }
        let expired = first_sequence(self.now.saturating_sub(ms(self.settings.queue_age_max)));
        let spent = mailbox.contents.taken().iter().filter(|&(&source, &sequence)| {
            self.directory
                .get(source)
                .map_or(sequence < expired, |entry| matches!(entry.stage, Stage::Gone(_)))
        });
        for source in spent.map(|(&source, _)| source).collect::<Vec<_>>() {
            mailbox.change(&mut self.store, Change::Taken(source, None));
        }
        mailbox.work.sources_swept = mailbox.contents.taken().len();
    }

    pub(super) fn on_taken(&mut self, source: Id, target: Id, ticket: u64, through: u64) {
        if self.offers.get(&(target, source)) != Some(&Offer::Open(ticket)) {
            return;
        }
        if through > 0 {
            self.resume_offer(target, source, Offer::Answered(through));
        } else {
            self.offers.insert((target, source), Offer::Paused);
            self.timers.insert((self.now + RETRY_MS, Timer::Offer { target, source }));
        }
    }

    pub(super) fn end_pause(&mut self, target: Id, source: Id) {
        if self.offers.get(&(target, source)) == Some(&Offer::Paused) {
            self.resume_offer(target, source, Offer::Probe);
        }
    }

    /// Repeats the offers to a mailbox that has moved or ended.
    pub(super) fn offer_again(&mut self, target: Id) {
        let offers = self.offers.range((target, Id(0))..=(target, Id::LAST));
        let waiting = offers.filter(|(_, offer)| matches!(offer, Offer::Open(_) | Offer::Paused));
        for source in waiting.map(|(&(_, source), _)| source).collect::<Vec<_>>() {
            self.resume_offer(target, source, Offer::Answered(0));
        }
    }

    pub(super) fn offer_again_to(&mut self, node: NodeId) {
        let mut targets: Vec<Id> = self.offers.keys().map(|&(target, _)| target).collect();
        targets.dedup();
        targets.retain(|&target| self.placement(target).is_some_and(|placement| placement.owner == node));
        targets.into_iter().for_each(|target| self.offer_again(target));
    }

    fn resume_offer(&mut self, target: Id, source: Id, offer: Offer) {
        if let Some(mailbox) = self.mailboxes.get_mut(&source) {
            self.offers.insert((target, source), offer);
            mailbox.work.due.insert(target);
            self.touched.insert(source);
        }
    }
}
