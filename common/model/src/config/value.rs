//! Values of keys: read from TOML, and shown on one line.

use super::cores::Cores;
use super::kind::{FILES_MAX, Kind};
use super::units::{Bytes, Time, size, time};
use crate::roles::{Roles, Tags};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use toml::de::DeValue;

/// A type that fields of the configuration have.
pub(super) trait Value: Sized {
    /// The value, if the key allows it.
    fn read(value: &DeValue<'_>, kind: &Kind) -> Option<Self>;
    /// The value as data planes record what they use ([`super::show_settings`]). Planes of different builds
    /// compare these texts, so they stay as they are.
    fn show(&self, kind: &Kind) -> String;
}

/// The second of two names is `true`.
impl Value for bool {
    fn read(value: &DeValue<'_>, kind: &Kind) -> Option<Self> {
        match kind {
            Kind::Choice(names) => {
                names.iter().position(|name| value.as_str() == Some(name)).map(|at| at == 1)
            }
            _ => value.as_bool(),
        }
    }

    fn show(&self, kind: &Kind) -> String {
        match kind {
            Kind::Choice(names) => names[usize::from(*self)].to_owned(),
            _ => self.to_string(),
        }
    }
}

impl Value for u64 {
    fn read(value: &DeValue<'_>, kind: &Kind) -> Option<Self> {
        let plain = value.as_integer();
        let plain = plain.and_then(|integer| Self::from_str_radix(integer.as_str(), integer.radix()).ok());
        let (number, min, max) = match *kind {
            Kind::Integer(min, max) => (plain?, min, max),
            Kind::Power(min, max) => (plain.filter(|number| number.is_power_of_two())?, min, max),
            Kind::Size(min, max) => (plain.or_else(|| size(value.as_str()?))?, min, max),
            _ => return None,
        };
        (min..=max).contains(&number).then_some(number)
    }

    fn show(&self, _: &Kind) -> String {
        Bytes(*self).to_string()
    }
}

impl Value for Roles {
    fn read(value: &DeValue<'_>, kind: &Kind) -> Option<Self> {
        Self::from_names(<Vec<String>>::read(value, kind)?.iter().map(String::as_str))
    }

    fn show(&self, _: &Kind) -> String {
        format!("{:?}", self.names().collect::<Vec<_>>())
    }
}

impl Value for Tags {
    fn read(value: &DeValue<'_>, kind: &Kind) -> Option<Self> {
        Self::new(<Vec<String>>::read(value, kind)?).ok()
    }

    fn show(&self, _: &Kind) -> String {
        format!("{:?}", self.iter().collect::<Vec<_>>())
    }
}

impl Value for Duration {
    fn read(value: &DeValue<'_>, kind: &Kind) -> Option<Self> {
        let time = time(value.as_str()?)?;
        match *kind {
            Kind::TimeOrZero(..) if time.is_zero() => Some(time),
            Kind::Time(min, max) | Kind::TimeOrZero(min, max) => (min..=max).contains(&time).then_some(time),
            _ => None,
        }
    }

    fn show(&self, _: &Kind) -> String {
        Time(*self).to_string()
    }
}

/// The string of a key that allows it.
pub(super) fn text<'a>(value: &'a DeValue<'_>, kind: &Kind) -> Option<&'a str> {
    value.as_str().filter(|text| match kind {
        Kind::Choice(names) => names.contains(text),
        Kind::Text(_, is_valid) => is_valid(text),
        _ => false,
    })
}

macro_rules! values {
    ($($type:ty: |$value:ident, $kind:ident| $read:expr, |$self:ident| $show:expr;)+) => {
        $(impl Value for $type {
            fn read($value: &DeValue<'_>, $kind: &Kind) -> Option<Self> {
                $read
            }

            fn show(&self, _: &Kind) -> String {
                let $self = self;
                $show
            }
        })+
    };
}

values! {
    u8: |value, kind| u64::read(value, kind)?.try_into().ok(), |number| number.to_string();
    u16: |value, kind| u64::read(value, kind)?.try_into().ok(), |number| number.to_string();
    u32: |value, kind| u64::read(value, kind)?.try_into().ok(), |number| number.to_string();
    String: |value, kind| text(value, kind).map(str::to_owned), |text| format!("{text:?}");
    PathBuf: |value, kind| text(value, kind).map(Self::from), |path| format!("{path:?}");
    // Nothing is "", and one needs no list.
    Vec<PathBuf>: |value, kind| match value.as_array() {
        Some(paths) => {
            let paths = Some(paths).filter(|paths| paths.len() <= FILES_MAX)?.iter();
            let texts = paths.map(|path| text(path.get_ref(), kind).filter(|path| !path.is_empty()));
            texts.map(|path| path.map(PathBuf::from)).collect()
        }
        None => text(value, kind).map(|path| if path.is_empty() { vec![] } else { vec![path.into()] }),
    }, |paths| format!("{paths:?}");
    Cores: |value, kind| text(value, kind)?.parse().ok(), |cores| cores.to_string();
    SocketAddr: |value, kind| text(value, kind)?.parse().ok(), |address| address.to_string();
    // Nothing is "".
    Option<SocketAddr>: |value, kind| text(value, kind).map(|text| text.parse().ok()),
        |address| address.map_or_else(|| "none".to_owned(), |address| address.to_string());
    Vec<String>: |value, kind| {
        let Kind::List { max, is_valid, .. } = *kind else { return None };
        let values = value.as_array().filter(|values| values.len() <= max)?.iter();
        let texts = values.map(|value| value.get_ref().as_str().filter(|text| is_valid(text)));
        texts.map(|text| text.map(str::to_owned)).collect()
    }, |values| format!("{values:?}");
    // Nothing is "auto".
    Option<Vec<String>>: |value, kind| match value.as_str() {
        Some("auto") => Some(None),
        _ => Vec::read(value, kind).map(Some),
    }, |values| format!("{values:?}");
}
