//! One run of the bridge process: starts its tasks, follows reloads, answers the control plane and stops.

use crate::plan::{Duty, Plan};
use crate::webhook::{Role, Webhook};
use crate::{callee, session, subscriber};
use local::bridge_socket::{self, Question};
use local::signals::take_hang_ups;
use model::config::{Config, Outbound};
use model::process::{Failure, Process, status};
use model::security::order::Reply;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use security::refusal::Refusal;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};
use store::db::reset::make_data_dir;
use store::lock::{BRIDGE_LOCK, Lock};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::sleep;
use tracing::{error, info, warn};

struct Bridge {
    data_dir: PathBuf,
    process: Process,
    /// Each call uses the plan that was current when it arrived.
    plan: Rc<RefCell<Rc<Plan>>>,
    sessions: BTreeMap<Duty, Task>,
    webhooks: BTreeMap<String, (Rc<Webhook>, Task)>,
}

/// Cancels its task when dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs the bridge until SIGTERM or SIGINT.
///
/// # Errors
/// It cannot start.
pub fn run(config: Config, process: Process) -> Result<(), Failure> {
    // A task that ended alone would leave its calls and events unanswered.
    std::panic::set_hook(Box::new(|info| {
        error!("{info}");
        std::process::abort();
    }));
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });
    make_data_dir(&config.data_dir).map_err(failure)?;
    let _lock = Lock::take(&config.data_dir.join(BRIDGE_LOCK)).map_err(failure)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failure)?;
    let result = LocalSet::new().block_on(&runtime, serve(config.data_dir, process));
    runtime.shutdown_background();
    result
}

async fn serve(data_dir: PathBuf, process: Process) -> Result<(), Failure> {
    let mut terminate = signal(SignalKind::terminate()).map_err(failure)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failure)?;
    let mut hang_ups = take_hang_ups().map_err(failure)?;
    let listener = bridge_socket::listen(&data_dir).map_err(failure)?;
    // The file is read again now that the socket exists, so no reload is missed.
    let plan = read(&process).map_err(|reason| Failure { status: status::BAD_CONFIG, reason })?;
    let (sessions, webhooks) = Default::default();
    let mut bridge = Bridge { data_dir, process, plan: Rc::new(plan.into()), sessions, webhooks };
    bridge.follow_plan().await;
    info!(pid = std::process::id(), "bridge started");
    (bridge.process.serves)();
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = hang_ups.recv() => drop(bridge.reload().await),
            accepted = listener.accept() => {
                let reply = async |question| match bridge.answer(question).await {
                    Ok(value) => Reply::Done { result: value.to_string() },
                    Err(refusal) => refusal.into(),
                };
                if let Err(error) = async { bridge_socket::answer(accepted?.0, reply).await }.await {
                    warn!(%error, "cannot answer the control plane");
                    sleep(POLL).await;
                }
            }
        }
    }
    drop(listener);
    bridge.stop().await;
    Ok(())
}

impl Bridge {
    async fn reload(&mut self) -> Result<Value, String> {
        let plan =
            read(&self.process).inspect_err(|reason| error!("the bridge keeps its settings: {reason}"))?;
        self.plan.replace(plan);
        self.follow_plan().await;
        info!("the bridge has read its configuration again");
        Ok(Value::Null)
    }

    async fn follow_plan(&mut self) {
        let plan = self.plan.borrow().clone();
        let duties = plan.duties();
        self.sessions.retain(|duty, _| duties.contains(duty));
        let mut old = std::mem::take(&mut self.webhooks);
        for (name, receiver) in &plan.receivers {
            let running = if let Some((webhook, task)) = old.remove(name) {
                webhook.receiver.replace(Rc::clone(receiver));
                (webhook, task)
            } else {
                let folder = self.data_dir.join(FAILED_FOLDER).join(name);
                let webhook = Rc::new(Webhook::open(Rc::clone(receiver), folder).await);
                (Rc::clone(&webhook), Task(spawn_local(async move { webhook.work().await })))
            };
            self.webhooks.insert(name.clone(), running);
        }
        for duty in duties {
            let task = self.sessions.remove(&duty).unwrap_or_else(|| self.start(duty.clone()));
            self.sessions.insert(duty, task);
        }
        close(old.into_values()).await;
    }

    fn start(&self, duty: Duty) -> Task {
        let (data_dir, plan) = (self.data_dir.clone(), Rc::clone(&self.plan));
        Task(match duty {
            Duty::Callee { realm, service, procedures } => spawn_local(async move {
                let perform = |call| plan.borrow().clone().perform(realm.clone(), service.clone(), call);
                let serve = async |session| callee::serve(session, &procedures, perform).await;
                let own = if procedures == [Outbound::SPANS] { "tracing" } else { "forward" };
                session::keep(&data_dir, &realm, service.as_deref().unwrap_or(own), serve).await;
            }),
            Duty::Subscriber { realm, webhook: name, .. } => {
                let webhook = Rc::clone(&self.webhooks[&name].0);
                webhook.role.set(Role::Connecting);
                let serve = async move |session| {
                    subscriber::serve(session, &webhook)
                        .await
                        .inspect_err(|_| webhook.role.set(Role::Connecting))
                };
                spawn_local(async move { session::keep(&data_dir, &realm, &name, serve).await })
            }
        })
    }

    async fn answer(&mut self, question: Question) -> Result<Value, Refusal> {
        match question {
            Question::Reload => self.reload().await.map_err(Refusal::invalid_value),
            Question::Webhooks { realm } => {
                let mut summaries = Vec::new();
                for webhook in self.webhooks.keys().filter_map(|name| self.find(realm.as_ref(), name).ok()) {
                    summaries.push(webhook.summary().await);
                }
                Ok(json!({ "webhooks": summaries }))
            }
            Question::Failed { realm, webhook, filter, limit } => {
                Ok(self.find(realm.as_ref(), &webhook)?.list(filter, limit).await)
            }
            Question::Resend { realm, webhook, filter } => {
                Ok(self.find(realm.as_ref(), &webhook)?.resend(filter).await)
            }
        }
    }

    fn find(&self, realm: Option<&String>, name: &str) -> Result<&Webhook, Refusal> {
        let webhook = self.webhooks.get(name).map(|(webhook, _)| &**webhook);
        let webhook = webhook.filter(|it| realm.is_none_or(|realm| *realm == it.receiver().config.realm));
        webhook.ok_or_else(|| Refusal::not_found("this node has no such webhook"))
    }

    async fn stop(mut self) {
        self.sessions.clear();
        let until = Instant::now() + DRAIN_MAX;
        while Instant::now() < until && !self.webhooks.values().all(|(webhook, _)| webhook.is_idle()) {
            sleep(POLL).await;
        }
        close(self.webhooks.into_values()).await;
        bridge_socket::remove(&self.data_dir);
    }
}

async fn close(webhooks: impl Iterator<Item = (Rc<Webhook>, Task)>) {
    for (webhook, task) in webhooks {
        drop(task);
        webhook.close().await;
    }
}

fn read(process: &Process) -> Result<Rc<Plan>, String> {
    let config = (process.read)()?;
    let plan = Plan::read(&config.outbound)?;
    (process.log)(&config.log);
    Ok(plan.into())
}

fn failure(error: io::Error) -> Failure {
    let is_held = error.kind() == io::ErrorKind::WouldBlock;
    let reason = format!("the bridge cannot start in its data folder: {error}");
    Failure { status: if is_held { status::FOLDER_HELD } else { status::FAILED }, reason }
}

const FAILED_FOLDER: &str = "webhooks";
/// Time for waiting events before the bridge stops.
const DRAIN_MAX: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);
