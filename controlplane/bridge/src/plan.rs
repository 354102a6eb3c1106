//! The bridge's configuration with its secrets and certificates read, and the sessions that it needs.

use crate::callee::{Call, CallError, Outcome, TOO_MANY_REQUESTS};
use crate::client::{Client, parse_url};
use crate::collector::Collector;
use crate::forward;
use crate::receiver::Receiver;
use crate::service::Service;
use base::uri::wamp;
use model::config::Outbound;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use url::Url;

pub(crate) struct Plan {
    client: Rc<Client>,
    /// By realm.
    upstreams: BTreeMap<String, Vec<Url>>,
    services: BTreeMap<String, Service>,
    pub receivers: BTreeMap<String, Rc<Receiver>>,
    collector: Option<Collector>,
}

/// The purpose of one session. A reload keeps the sessions whose duty stays the same.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Duty {
    /// Without a service: `forward`, or the export of spans.
    Callee { realm: String, service: Option<String>, procedures: Vec<String> },
    /// Receives the events of a webhook.
    Subscriber { realm: String, webhook: String, pattern: [String; 2] },
}

/// Checks that a bridge with this process's files and environment would start.
///
/// # Errors
/// Names the table and the mistake.
pub fn check(config: &Outbound) -> Result<(), String> {
    if config.needs_bridge() { Plan::read(config).map(drop) } else { Ok(()) }
}

impl Plan {
    pub fn read(config: &Outbound) -> Result<Self, String> {
        let client = Rc::new(Client::new(&config.bridge)?);
        let (upstreams, services, receivers) = Default::default();
        let collector = config.tracing.is_on().then(|| Collector::new(&config.tracing)).transpose();
        let collector = collector.map_err(|reason| format!("tracing: {reason}"))?;
        let mut plan = Self { client, upstreams, services, receivers, collector };
        for upstream in &config.upstreams {
            let url = parse_url("upstream.url", &upstream.url)?;
            plan.upstreams.entry(upstream.realm.clone()).or_default().push(url);
        }
        for (service, procedures) in &config.services {
            let named = |reason| format!("service {}: {reason}", service.name);
            plan.services.insert(service.name.clone(), Service::new(service, procedures).map_err(named)?);
        }
        for webhook in &config.webhooks {
            let named = |reason| format!("webhook {}: {reason}", webhook.name);
            let receiver = Receiver::new(webhook, Rc::clone(&plan.client)).map_err(named)?;
            plan.receivers.insert(webhook.name.clone(), receiver.into());
        }
        Ok(plan)
    }

    pub fn duties(&self) -> BTreeSet<Duty> {
        let forwards = self.upstreams.keys().map(|realm| Duty::Callee {
            realm: realm.clone(),
            service: None,
            procedures: vec![Outbound::FORWARD.to_owned()],
        });
        let services = self.services.iter().map(|(name, service)| Duty::Callee {
            realm: service.config.realm.clone(),
            service: Some(name.clone()),
            procedures: service.procedures.iter().map(|procedure| procedure.uri.clone()).collect(),
        });
        let webhooks = self.receivers.iter().map(|(name, receiver)| Duty::Subscriber {
            realm: receiver.config.realm.clone(),
            webhook: name.clone(),
            pattern: [receiver.config.policy.clone(), receiver.config.topic.clone()],
        });
        let spans = self.collector.iter().map(|collector| Duty::Callee {
            realm: collector.config.realm.clone(),
            service: None,
            procedures: vec![Outbound::SPANS.to_owned()],
        });
        forwards.chain(services).chain(webhooks).chain(spans).collect()
    }

    pub async fn perform(self: Rc<Self>, realm: String, service: Option<String>, call: Call) -> Outcome {
        if call.open >= self.client.config.requests_max as usize {
            return Err(CallError::new(TOO_MANY_REQUESTS, "bridge.requests_max requests are open already"));
        }
        let gone = || CallError::new(wamp::NO_SUCH_PROCEDURE, "the configuration has changed");
        match service {
            Some(name) => self.services.get(&name).ok_or_else(gone)?.perform(&self.client, call).await,
            None if call.procedure == Outbound::SPANS => {
                self.collector.as_ref().ok_or_else(gone)?.perform(&self.client, call).await
            }
            None => forward::perform(&self.client, self.upstreams.get(&realm).ok_or_else(gone)?, call).await,
        }
    }
}
