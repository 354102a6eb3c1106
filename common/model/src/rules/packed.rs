//! The form in which rules are stored and replicated.
//!
//! ```text
//! packed = off u64 │ bounds 6 × u32 │ roles u8 │ role ...                              little-endian
//! role   = name bytes u8 │ name │ has off u8 │ off u64 │ bounds 6 × u32   by ascending name, each once
//! ```
//! Empty input means the default rules. Each MQTT setting is packed as a role `#mqtt SETTING` that restricts
//! nothing, so releases without MQTT can use the realm. `SETTING` is `off`, `prefix:URI` or a payload rule.
//! Likewise the traffic rules are the roles `#traffic local` and `#traffic tag:TAG`, which 0.1.0 passes on.

use super::{
    Bounds, MQTT_ROLE, ROLE_BYTES_MAX, ROLES_MAX, RULES_BYTES_MAX, RoleRules, Rules, RulesError, Traffic,
};
use crate::features::FeatureSet;
use base::binary::Reader;
use codec::topics::{PREFIX_BYTES_MAX, Space};

impl Rules {
    /// At most [`RULES_BYTES_MAX`] bytes.
    pub fn pack(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if *self == Self::default() {
            return out;
        }
        let off = self.mqtt.is_off.then(|| "off".to_owned());
        let prefix = (!self.mqtt.prefix().is_empty()).then(|| format!("prefix:{}", self.mqtt.prefix()));
        let settings =
            off.into_iter().chain(prefix).chain(self.mqtt.payloads().iter().map(ToString::to_string));
        let mut roles = self.roles.clone();
        let names = settings.map(|setting| format!("{MQTT_ROLE}{setting}")).chain(self.traffic.role_names());
        roles.extend(names.map(|name| RoleRules {
            name,
            off: Some(FeatureSet::EMPTY),
            bounds: Bounds::NONE,
        }));
        roles.sort();
        write_rule(self.off, self.bounds, &mut out);
        out.push(roles.len() as u8);
        for role in &roles {
            out.push(role.name.len() as u8);
            out.extend_from_slice(role.name.as_bytes());
            out.push(role.off.is_some().into());
            write_rule(role.off.unwrap_or_default(), role.bounds, &mut out);
        }
        out
    }

    /// Accepts only the output of [`Rules::pack`], so that the encoding is canonical.
    pub fn unpack(bytes: &[u8]) -> Result<Self, RulesError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let read = read(Reader(bytes)).ok_or(RulesError::Form)?;
        let rules = Self::new(read.off, read.bounds, read.roles)?.with_mqtt(read.mqtt)?;
        let rules = rules.with_traffic(read.traffic)?;
        if rules.pack() == bytes { Ok(rules) } else { Err(RulesError::Form) }
    }
}

fn read(mut from: Reader<'_>) -> Option<Rules> {
    let (off, bounds) = read_rule(&mut from)?;
    let (mut roles, mut mqtt, mut traffic) = (Vec::new(), Space::default(), Traffic::default());
    for _ in 0..usize::from(from.byte().ok()?).min(ROLES_MAX) {
        let length = from.byte().ok()?;
        let name = str::from_utf8(from.take(length.into()).ok()?).ok()?;
        let (has_off, (off, bounds)) = (from.flag().ok()?, read_rule(&mut from)?);
        match name.strip_prefix(MQTT_ROLE) {
            None if traffic.read(name) => {}
            None => roles.push(RoleRules { name: name.to_owned(), off: has_off.then_some(off), bounds }),
            Some("off") => mqtt.is_off = true,
            Some(setting) => match setting.strip_prefix("prefix:") {
                Some(prefix) => mqtt.set_prefix(prefix).ok()?,
                None => mqtt.add_payload(setting.parse().ok()?).ok()?,
            },
        }
    }
    from.0.is_empty().then_some(Rules { off, bounds, roles, mqtt, traffic })
}

fn write_rule(off: FeatureSet, bounds: Bounds, out: &mut Vec<u8>) {
    out.extend(off.0.to_le_bytes());
    out.extend(bounds.0.into_iter().flat_map(u32::to_le_bytes));
}

fn read_rule(from: &mut Reader<'_>) -> Option<(FeatureSet, Bounds)> {
    let (off, mut bounds) = (FeatureSet(from.u64().ok()?), Bounds::NONE);
    for max in &mut bounds.0 {
        *max = from.u32().ok()?;
    }
    Some((off, bounds))
}

const _: () = assert!(MQTT_ROLE.len() + "arguments:".len() + PREFIX_BYTES_MAX <= ROLE_BYTES_MAX);
const _: () = assert!(super::traffic::TAG_ROLE_BYTES_MAX <= ROLE_BYTES_MAX);
const _: () = assert!(ROLES_MAX <= u8::MAX as usize);
const _: () = assert!(ROLE_BYTES_MAX <= u8::MAX as usize);
const _: () = assert!(RULES_BYTES_MAX <= 8 << 10);
