//! `signalbox reply`

use super::failure::{Result, Status};
use super::input::read_whole;
use super::printer::{Form, Printer};
use super::shell::{Answer, Job, Shell};
use super::values::{Arguments, escaped};
use super::wamp::{Received, Wamp};
use crate::grammar::messaging::Reply;
use crate::grammar::messaging::pattern;
use crate::print_message;
use base::uri::wamp;
use codec::wamp::OwnedValue;
use codec::wamp::message::code;

/// Counts across sessions.
pub struct Callee<'a> {
    args: &'a Reply,
    fixed: Option<Arguments>,
    count: u64,
}

impl<'a> Callee<'a> {
    pub fn new(args: &'a Reply) -> Result<Self> {
        let piece = if args.content.reads_stdin() { read_whole()? } else { None };
        let is_fixed = !args.echo && !args.content.is_empty();
        Ok(Self { args, fixed: is_fixed.then(|| args.content.arguments(&piece)), count: 0 })
    }

    pub async fn run(&mut self, session: &mut Wamp, printer: &Printer) -> Result {
        let (policy, uri) = pattern(&self.args.procedure, self.args.policy);
        let mut options = vec![("match", policy.name().into())];
        options.extend(self.args.invoke.as_deref().map(|invoke| ("invoke", invoke.into())));
        session.request(code::REGISTER, options, &uri, Arguments::default())?;
        let mut shell = Shell::new(self.args);
        while self.wants_more() || shell.is_busy() {
            let has_room = !session.link.is_congested();
            let message = tokio::select! {
                message = session.step() => message?,
                (request, outcome) = shell.next(), if has_room => {
                    if !answer(session, request, outcome)? {
                        shell.cancel(request);
                    }
                    None
                }
            };
            let Some(message) = message else { continue };
            match message.code {
                // Scripts may wait for this line.
                code::REGISTERED => {
                    print_message(&format!("registered {}", escaped(self.args.procedure.as_bytes(), false)));
                }
                code::ERROR => return Err(message.failure(Status::Refused)),
                code::INVOCATION => self.invoke(message, session, &mut shell, printer).await?,
                code::INTERRUPT if shell.cancel(message.id) => {
                    answer(
                        session,
                        message.id,
                        Answer::Error(wamp::CANCELED, "the command was killed".into()),
                    )?;
                }
                _ => {}
            }
        }
        while !session.link.has_sent_all() {
            session.step().await?;
        }
        Ok(())
    }

    async fn invoke(
        &mut self,
        call: Received,
        session: &mut Wamp,
        shell: &mut Shell,
        printer: &Printer,
    ) -> Result {
        if !self.wants_more() || shell.is_full() {
            let busy = Answer::Error(wamp::UNAVAILABLE, "the callee takes no more calls now".into());
            return answer(session, call.id, busy).map(drop);
        }
        self.count += 1;
        let procedure = call.text("procedure").unwrap_or(&self.args.procedure).to_owned();
        if printer.form == Form::Json {
            let head = [("procedure", procedure.as_str().into())];
            printer.object(head.into_iter().chain(call.arguments.clone().fields())).await?;
        } else {
            let line = format!("{} {}", escaped(procedure.as_bytes(), false), call.arguments.text(false));
            printer.line(line.trim_end().to_owned()).await?;
        }
        if let Some(line) = &self.args.command {
            let by_lines = self.args.progress && call.flag("receive_progress");
            shell.start(call.id, Job { line: line.clone(), procedure, arguments: call.arguments, by_lines });
            return Ok(());
        }
        answer(session, call.id, Answer::Result(self.fixed.clone().unwrap_or(call.arguments))).map(drop)
    }

    fn wants_more(&self) -> bool {
        self.args.count.is_none_or(|count| self.count < count)
    }
}

/// False: it was too long, and the call has ended with an error instead.
fn answer(session: &mut Wamp, request: u64, answer: Answer) -> Result<bool> {
    let (options, arguments) = match answer {
        Answer::Progress(arguments) => (vec![("progress", true)], arguments),
        Answer::Result(arguments) => (Vec::new(), arguments),
        Answer::Error(uri, text) => return send_error(session, request, uri, text).map(|()| true),
    };
    let head = [code::YIELD.into(), request.into(), OwnedValue::dict(options)];
    match session.send(head.into_iter().chain(arguments.elements())) {
        Ok(()) => Ok(true),
        Err(failure) => {
            send_error(session, request, wamp::PAYLOAD_SIZE_EXCEEDED, failure.text).map(|()| false)
        }
    }
}

fn send_error(session: &mut Wamp, request: u64, uri: &str, text: String) -> Result {
    print_message(&format!("a call fails with {uri}: {text}"));
    let head = [
        code::ERROR.into(),
        code::INVOCATION.into(),
        request.into(),
        OwnedValue::Dict(Vec::new()),
        uri.into(),
    ];
    session.send(head.into_iter().chain(Arguments::one(text).elements()))
}
