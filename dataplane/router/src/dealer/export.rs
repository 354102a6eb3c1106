//! Hands the shard's spans to a bridge, as calls of the router. The answers say what the collector took.

use crate::context::{Clients, Context};
use crate::dealer::Dealer;
use crate::routes::resolve::Callee;
use crate::spans::Batch;
use codec::wamp::{OwnedValue, Serializer};
use model::config::Outbound;

impl Dealer {
    /// Counts the last exports and begins the next. Spans wait while there is no bridge.
    pub(crate) fn export_spans(&mut self, cx: &mut Context<impl Clients>) {
        for (count, answer) in std::mem::take(&mut self.own.exported) {
            let (failed, reason) = match answer.error {
                None => (answer.value.as_u64().unwrap_or_default(), "the collector has rejected them"),
                Some(ref error) => (count, answer.value.as_str().unwrap_or(error.uri())),
            };
            cx.spans.count_export(&mut cx.env, (count, failed), reason);
        }
        if cx.spans.has_batches() && !cx.env.draining {
            self.send_batches(cx);
        }
        cx.spans.log_losses(&cx.env);
    }

    fn send_batches(&mut self, cx: &mut Context<impl Clients>) {
        let Some(realm) = cx.env.config.spans.realm else {
            for Batch { count, .. } in cx.spans.take_batches() {
                cx.spans.count_export(&mut cx.env, (count, count), "tracing was switched off");
            }
            return;
        };
        let Some(realm) = cx.routes.find(realm) else { return };
        if matches!(cx.routes.callee(&mut cx.env, realm, Outbound::SPANS), None | Some((Callee::Nobody, _))) {
            return;
        }
        for Batch { bytes, count } in cx.spans.take_batches() {
            let argument = OwnedValue::dict([
                ("spans", OwnedValue::Bin(bytes)),
                ("instance", format!("{:016x}", cx.env.config.epoch.0).into()),
                ("host", cx.env.config.spans.node.host_name.as_str().into()),
            ]);
            let (token, args) = (cx.env.token(), OwnedValue::list([argument]).to_bytes(Serializer::MsgPack));
            self.own.exports.insert(token, count);
            self.call_own(cx, token, realm, Outbound::SPANS, &args);
        }
    }

    /// Stops waiting for the answers of exports.
    pub(crate) fn cancel_exports(&mut self, cx: &mut Context<impl Clients>) {
        while let Some((token, _)) = self.own.exports.pop_first() {
            self.cancel_own(cx, token);
        }
    }
}
