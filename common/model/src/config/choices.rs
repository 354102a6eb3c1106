//! The enums of [`base::labels!`] that are values of keys.

use super::cluster::Discovery;
use super::kind::Kind;
use super::listener::{Compression, Transport};
use super::mqtt::WhenFull;
use super::session::SlowPolicy;
use super::tls::{ClientCertificates, TlsResumption, TlsVersion};
use super::value::Value;
use crate::rules::Anonymous;
use base::ids::Match;
use toml::de::DeValue;

macro_rules! choices {
    ($($type:ident),+) => {
        $(impl Value for $type {
            fn read(value: &DeValue<'_>, _: &Kind) -> Option<Self> {
                Self::from_name(value.as_str()?)
            }

            fn show(&self, _: &Kind) -> String {
                self.name().replace('_', "")
            }
        })+
    };
}

choices!(Anonymous, ClientCertificates, Compression, Discovery, Match);
choices!(SlowPolicy, TlsResumption, TlsVersion, Transport, WhenFull);
