//! `signalbox call`

use super::failure::{Result, Status, expiry};
use super::input::Input;
use super::printer::{Form, Printer};
use super::values::Arguments;
use super::wamp::{Received, Wamp};
use crate::grammar::messaging::Call;
use base::uri::wamp;
use codec::topics::Format;
use codec::wamp::message::code;
use tokio::time::Instant;

pub async fn run(args: &Call, session: &mut Wamp, printer: &Printer) -> Result {
    let mut input = Input::start(args.content.reads_stdin(), args.lines);
    loop {
        let piece = tokio::select! {
            piece = input.next() => piece?,
            // Answers pings meanwhile.
            stepped = session.step() => {
                stepped?;
                continue;
            }
        };
        let Some(piece) = piece else { return Ok(()) };
        call(args, args.content.arguments(&piece), session, printer).await?;
    }
}

async fn call(args: &Call, arguments: Arguments, session: &mut Wamp, printer: &Printer) -> Result {
    let mut options = Vec::new();
    options
        .extend(session.has("dealer", "progressive_call_results").then(|| ("receive_progress", true.into())));
    if !args.timeout.is_zero() && session.has("dealer", "call_timeout") {
        options.push(("timeout", (args.timeout.as_millis() as u64).max(1).into()));
    }
    let (request, start) =
        (session.request(code::CALL, options, &args.procedure, arguments)?, Instant::now());
    loop {
        // A result that has arrived counts, however long printing took. Leaving cancels the call.
        let message = tokio::select! {
            biased;
            message = session.receive() => message?,
            () = expiry(start, args.timeout) => {
                show_error(wamp::TIMEOUT, Arguments::default(), printer).await;
                return Err(Status::Timeout.because("no result in time"));
            }
        };
        match message.code {
            _ if message.id != request => {}
            code::RESULT => {
                let is_last = !message.flag("progress");
                show(message.arguments, is_last, args.lines, printer).await?;
                if is_last {
                    return Ok(());
                }
            }
            code::ERROR => return fail(message, printer).await,
            _ => {}
        }
    }
}

async fn show(result: Arguments, is_last: bool, by_lines: bool, printer: &Printer) -> Result {
    match printer.form {
        Form::Text if result == Arguments::default() && !by_lines => Ok(()),
        Form::Text => {
            let text = result.text(true);
            printer.line(text.strip_suffix('\n').unwrap_or(&text).to_owned()).await
        }
        Form::Json => {
            printer
                .object(result.fields().into_iter().chain((!is_last).then(|| ("progress", true.into()))))
                .await
        }
        Form::Raw => {
            let mut bytes = result.payload(Format::Bytes);
            bytes.extend((is_last && by_lines).then_some(b'\n'));
            printer.print(bytes).await
        }
    }
}

/// WAMP does not say who sent an error, so its URI must tell.
async fn fail(error: Received, printer: &Printer) -> Result {
    let failure = error.failure(match &*error.uri {
        wamp::TIMEOUT => Status::Timeout,
        uri if REFUSALS.contains(&uri) => Status::Refused,
        _ => Status::CalleeError,
    });
    show_error(&error.uri, error.arguments, printer).await;
    Err(failure)
}

async fn show_error(uri: &str, arguments: Arguments, printer: &Printer) {
    if printer.form == Form::Json {
        let _ = printer.object([("error", uri.into())].into_iter().chain(arguments.fields())).await;
    }
}

const REFUSALS: [&str; 8] = [
    wamp::NO_SUCH_PROCEDURE,
    wamp::NO_AVAILABLE_CALLEE,
    wamp::UNAVAILABLE,
    wamp::NOT_AUTHORIZED,
    wamp::AUTHORIZATION_FAILED,
    wamp::INVALID_URI,
    wamp::PAYLOAD_SIZE_EXCEEDED,
    wamp::FEATURE_NOT_SUPPORTED,
];
