//! The orders of operators: about sessions, about partitions, and backups.

use crate::io::inbox::handle::{InboxHandle, WAIT_MAX};
use crate::io::inbox::task::Task;
use base::ids::RealmId;
use model::process::chain;
use mqtt_store::{Answer, Listed, Partition, QueuePage};
use partitions::Partitions;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use store::db::{StoreError, partitions_table, table_file};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout_at};

impl InboxHandle {
    /// The first wanted sessions of a realm whose names have `prefix`, from `from` on. None: a partition does
    /// not answer.
    pub async fn list(
        &self,
        realm: RealmId,
        (mut from, prefix): (String, &str),
        limit: usize,
        is_wanted: impl Fn(&Listed) -> bool,
    ) -> Option<Vec<Listed>> {
        let mut found = Vec::new();
        while found.len() < limit {
            let slice = self.slice(realm, from, prefix.to_owned()).await?;
            let next = slice.get(SLICE_SESSIONS - 1).map(|last| format!("{}\0", last.client));
            found.extend(slice.into_iter().filter(&is_wanted).take(limit - found.len()));
            let Some(next) = next else { break };
            from = next;
        }
        self.add_legacy_queues(realm, &mut found).await;
        Some(found)
    }

    async fn slice(&self, realm: RealmId, from: String, prefix: String) -> Answer {
        let (asker, answer) = oneshot::channel();
        self.tell(move |task| match task.migration.legacy() {
            Some(legacy) => {
                let from = from.as_str().max(&prefix);
                let all = legacy
                    .machine
                    .session(realm, from)
                    .into_iter()
                    .chain(legacy.machine.sessions(Some((realm, from))));
                let within = all.take_while(|it| it.realm == realm && it.client.starts_with(&prefix));
                let _ = asker.send(Some(within.take(SLICE_SESSIONS).collect()));
            }
            None => _ = task.askers.insert(task.gateway.list(realm, (&from, &prefix), SLICE_SESSIONS), asker),
        });
        answer.await.ok()?
    }

    /// Fills in the queues that other nodes have, as far as they answer in time.
    async fn add_legacy_queues(&self, realm: RealmId, sessions: &mut [Listed]) {
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        for session in sessions.iter_mut().filter(|session| session.queue.is_none()) {
            by_owner.entry(session.owner).or_default().push(session);
        }
        let (mut asked, deadline) = (Vec::new(), Instant::now() + WAIT_MAX);
        for (owner, sessions) in by_owner {
            let clients = sessions.iter().map(|session| session.client.clone()).collect();
            let answer =
                self.run(move |task| task.migration.legacy()?.peers.ask(owner, realm, clients)).await;
            asked.extend(answer.flatten().map(|answer| (sessions, answer)));
        }
        for (sessions, answer) in asked {
            if let Ok(Ok(queues)) = timeout_at(deadline, answer).await {
                sessions.into_iter().zip(queues).for_each(|(session, queue)| session.queue = queue);
            }
        }
    }

    /// The messages of a session, but for the first `skip`. None: its partition does not answer, or does not
    /// have it yet.
    pub async fn peek(&self, realm: RealmId, client: String, skip: usize, limit: usize) -> Option<QueuePage> {
        let (reader, page) = oneshot::channel();
        self.tell(move |task| {
            if task.migration.legacy().is_none() {
                task.readers.insert(task.gateway.peek(realm, &client, skip, limit), reader);
            }
        });
        page.await.ok()?
    }

    /// Deletes a session and waits until it is gone. False: its partition does not answer.
    pub async fn delete(&self, realm: RealmId, client: String) -> bool {
        let ((asker, answer), name) = (oneshot::channel(), client.clone());
        self.tell(move |task| match task.migration.legacy() {
            Some(legacy) => _ = asker.send(legacy.machine.remove(legacy.now, realm, &name).then(Vec::new)),
            None => _ = task.askers.insert(task.gateway.remove(realm, &name), asker),
        });
        let is_gone = move |task: &mut Task| {
            task.migration.legacy().is_none_or(|it| it.machine.session(realm, &client).is_none())
        };
        matches!(answer.await, Ok(Some(_))) && self.until(is_gone).await && self.flush().await
    }

    pub async fn with_partitions<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Partitions<Partition>) -> T + Send + 'static,
    ) -> Option<T> {
        self.run(|task| work(task.gateway.partitions())).await
    }

    /// Whether the condition comes true within a few seconds. It may repeat an order each time it is asked.
    pub async fn await_partitions(
        &self,
        holds: impl Fn(&mut Partitions<Partition>) -> bool + Clone + Send + 'static,
    ) -> bool {
        self.until(move |task| holds(task.gateway.partitions())).await
    }

    /// Adds the sessions to a backup of the objects.
    pub async fn back_up(&self, file: PathBuf) -> Result<(), StoreError> {
        let path = file.clone();
        let begun = self
            .run(|task| (task.migration.legacy().map(|it| it.disk.back_up(path)), task.migration.is_done()));
        match begun.await.ok_or(StoreError::Closed)? {
            (Some(copied), _) => copied.await,
            (None, false) => {
                Err(StoreError::Copy("MQTT sessions are moving into the partitions; try again".to_owned()))
            }
            // A caller that hangs up must not keep the replicas from taking snapshots.
            (None, true) => {
                tokio::spawn(self.clone().back_up_replicas(file)).await.map_err(|_| StoreError::Closed)?
            }
        }
    }

    async fn back_up_replicas(self, file: PathBuf) -> Result<(), StoreError> {
        let mut backup = loop {
            match self.with_partitions(Partitions::begin_backup).await.ok_or(StoreError::Closed)? {
                Some(backup) => break backup,
                None => sleep(BACKUP_RETRY).await,
            }
        };
        let outcome = loop {
            let next =
                self.with_partitions(move |partitions| (partitions.continue_backup(&mut backup), backup));
            let (rows, rest) = next.await.ok_or(StoreError::Closed)?;
            let (rows, file) = match rows {
                Ok(rows) if rows.is_empty() => break Ok(()),
                Ok(rows) => (rows, file.clone()),
                Err(error) => break Err(chain(&error)),
            };
            match spawn_blocking(move || table_file::add(&file, partitions_table::NAMES, &rows)).await {
                Ok(Ok(())) => backup = rest,
                Ok(Err(error)) => break Err(chain(&error)),
                Err(error) => break Err(chain(&error)),
            }
        };
        self.with_partitions(Partitions::end_backup).await;
        outcome.map_err(StoreError::Copy)
    }
}

/// Sessions that a search asks each partition for at a time.
const SLICE_SESSIONS: usize = 256;
const BACKUP_RETRY: Duration = Duration::from_millis(10);
