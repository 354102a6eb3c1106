//! `pub`, `sub`, `call` and `reply`: an ordinary client of a node.
//!
//! ```text
//! route ─▶ link ─▶ wamp (with login) or mqtt ─▶ publish | subscribe | call | reply ─▶ printer
//!                                                  ▲ input                  └▶ shell
//! ```
//! Standard input and output have threads of their own, so that signals are heard while those block.

mod call;
mod failure;
mod input;
mod link;
mod login;
mod mqtt;
mod printer;
mod publish;
mod reply;
mod route;
mod session;
mod shell;
mod subscribe;
mod values;
mod wamp;

use crate::address::Protocol;
use crate::commands::Admin;
use crate::contexts::Login;
use crate::grammar::messaging::{Joining, MessagingCommand};
use crate::print_message;
use failure::{Failure, Result, Status, expiry};
use printer::{Form, Printer};
use route::Route;
use session::Session;
use std::process::ExitCode;
use std::time::Duration;
use subscribe::Subscriber;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

/// Options that differ between the client commands.
#[derive(Default)]
struct Plan<'a> {
    is_raw: bool,
    /// All its topics are MQTT's.
    prefers_mqtt: bool,
    /// It runs until it is stopped, so that a signal is no failure.
    is_endless: bool,
    reconnects: bool,
    client_id: Option<&'a str>,
    /// `--timeout`, which also bounds the wait for a session; zero is none.
    timeout: Duration,
    /// Decides the outcome if the time-out is that of the whole command.
    subscriber: Option<&'a Subscriber<'a>>,
}

struct Signals([Signal; 2]);

pub fn run(command: MessagingCommand, admin: &Admin) -> ExitCode {
    let outcome = match command {
        MessagingCommand::Pub(args) => {
            let plan = Plan {
                prefers_mqtt: args.spelling.is_mqtt(&args.topic),
                client_id: args.spelling.client_id.as_deref(),
                timeout: args.timeout,
                ..Plan::default()
            };
            perform(admin, &args.joining, &plan, async |session, route, printer| {
                publish::run(&args, session, route, printer).await
            })
        }
        MessagingCommand::Sub(args) => {
            let prefers_mqtt =
                args.policy.is_none() && args.topics.iter().all(|it| args.spelling.is_mqtt(it));
            let subscriber = Subscriber::new(&args);
            let plan = Plan {
                is_raw: args.raw,
                prefers_mqtt,
                is_endless: true,
                reconnects: args.reconnect,
                client_id: args.spelling.client_id.as_deref(),
                timeout: args.timeout,
                subscriber: Some(&subscriber),
            };
            perform(admin, &args.joining, &plan, async |session, route, printer| {
                subscriber.run(session, route, printer).await
            })
        }
        MessagingCommand::Call(args) => {
            let plan = Plan { is_raw: args.raw, timeout: args.timeout, ..Plan::default() };
            perform(admin, &args.joining, &plan, async |session, _, printer| {
                call::run(&args, session.wamp()?, printer).await
            })
        }
        MessagingCommand::Reply(args) => reply::Callee::new(&args).and_then(|mut callee| {
            let plan = Plan { is_endless: true, reconnects: args.reconnect, ..Plan::default() };
            perform(admin, &args.joining, &plan, async |session, _, printer| {
                callee.run(session.wamp()?, printer).await
            })
        }),
    };
    let Err(failure) = outcome else { return ExitCode::SUCCESS };
    if !failure.text.is_empty() {
        report(&failure.text);
    }
    ExitCode::from(failure.status as u8)
}

/// Does `work` in a session, and ends that session and the output in order.
fn perform(
    admin: &Admin,
    joining: &Joining,
    plan: &Plan<'_>,
    mut work: impl AsyncFnMut(&mut Session, &Route, &Printer) -> Result,
) -> Result {
    let form = match (admin.json, plan.is_raw) {
        (true, true) => return Err(Status::Usage.because("--raw and --json exclude each other")),
        (true, false) => Form::Json,
        (false, true) => Form::Raw,
        (false, false) => Form::Text,
    };
    let mut route =
        Route::find(admin, joining.realm.clone(), credentials(admin, joining)?, plan.prefers_mqtt)?;
    if plan.client_id.is_some() && route.address.protocol != Protocol::Mqtt {
        let cause = why_wamp(admin, &route.login, plan);
        return Err(Status::Usage.because(format_args!("--client-id needs MQTT, but {cause}")));
    }
    route.client_id = plan.client_id.unwrap_or_default().to_owned();
    if !plan.timeout.is_zero() {
        route.patience = plan.timeout.clamp(PATIENCE_MIN, route.patience);
    }
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::local)?;
    let outcome = runtime.block_on(async {
        let (mut signals, printer, mut session) = (Signals::new()?, Printer::start(form), None);
        let mut is_interrupted = false;
        let outcome = tokio::select! {
            outcome = in_sessions(&route, plan, &mut session, &printer, &mut work) => outcome,
            () = printer.closed(), if plan.is_endless => Ok(()),
            () = expiry(Instant::now(), plan.timeout), if plan.subscriber.is_some() => {
                plan.subscriber.map_or(Ok(()), Subscriber::expired)
            }
            () = signals.next() => {
                is_interrupted = true;
                if plan.is_endless { Ok(()) } else { Err(Status::Interrupted.because("")) }
            }
        };
        if let Some(session) = &mut session {
            let _ = timeout(LEAVE_MAX, session.leave()).await;
        }
        tokio::select! {
            written = printer.finish() => written.and(outcome),
            () = signals.next() => outcome,
            () = sleep(LEAVE_MAX), if is_interrupted => outcome,
        }
    });
    // A name lookup may still block its thread.
    runtime.shutdown_background();
    outcome
}

fn credentials(admin: &Admin, joining: &Joining) -> Result<Login> {
    let known = &admin.context.login;
    let others = if joining.login.differs_from(known) { Login::of_any_user() } else { known.clone() };
    let login = joining.login.clone().read(others).map_err(Failure::local)?;
    if let Some(user) = login.user.as_ref().filter(|_| login.lacks_password()) {
        return Err(Status::Usage.because(format_args!(
            "no password for {user}; type it at a terminal, or give --password-file, --password-stdin or \
             SIGNALBOX_PASSWORD. Other logins are --ticket-file, --key-file, --cert and --method trust"
        )));
    }
    Ok(login)
}

const fn why_wamp(admin: &Admin, login: &Login, plan: &Plan<'_>) -> &'static str {
    if admin.context.client_url.is_some() {
        "the URL is that of a WAMP listener"
    } else if !plan.prefers_mqtt {
        "a topic is taken as a URI of WAMP; see --mqtt"
    } else if login.key.is_some() || login.method.is_some() {
        "--method and --key-file choose WAMP"
    } else {
        "no MQTT listener is known for this realm; name one with --url"
    }
}

/// Connects again only after a first session, so that a wrong address shows at once.
async fn in_sessions(
    route: &Route,
    plan: &Plan<'_>,
    session: &mut Option<Session>,
    printer: &Printer,
    work: &mut impl AsyncFnMut(&mut Session, &Route, &Printer) -> Result,
) -> Result {
    let is_lost = |failure: &Failure| plan.reconnects && failure.status == Status::NoConnection;
    let mut current = session.insert(Session::open(route).await?);
    loop {
        match work(current, route, printer).await {
            Err(failure) if is_lost(&failure) => report(&format!("{}; connecting again", failure.text)),
            outcome => return outcome,
        }
        *session = None;
        current = loop {
            sleep(RECONNECT_PAUSE).await;
            match Session::open(route).await {
                Err(failure) if is_lost(&failure) => {}
                opened => break session.insert(opened?),
            }
        };
    }
}

/// The text may be a router's or a callee's.
fn report(text: &str) {
    print_message(&values::escaped(text.as_bytes(), false));
}

impl Signals {
    fn new() -> Result<Self> {
        let listen = |kind| signal(kind).map_err(Failure::local);
        Ok(Self([listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

/// A short time-out is meant for the callee, and must leave time to log in.
const PATIENCE_MIN: Duration = Duration::from_secs(5);
const LEAVE_MAX: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
