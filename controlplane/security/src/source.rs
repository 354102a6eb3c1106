//! Sources as they are stored, asked for and shown: from where a user, or everybody, may use a method.
//!
//! Each pair of user and network is an object for each method, with the key `"{realm} {method} {network}
//! {user}"`. Its only field is `meta`.

use crate::data::Data;
use crate::names::{ALL, BYTES_MAX};
use crate::refusal::Refusal;
use crate::user::{pack_meta, show_meta};
use model::security::{Method, Network, Roles, Source};
use procedures::types::{self, Names};
use serde_json::Value;
use store::document::{Document, Fields};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredSource {
    /// `all`, or a folded name.
    pub user: String,
    pub network: Network,
    pub method: Method,
    pub meta: String,
}

impl StoredSource {
    /// `name`: the key without the realm.
    pub fn read(name: &str, document: &Document) -> Option<Self> {
        let mut parts = name.splitn(3, ' ');
        let method = Method::named(parts.next()?)?;
        let network = parts.next()?.parse().ok()?;
        Some(Self { user: parts.next()?.to_owned(), network, method, meta: document.text("meta") })
    }

    pub fn name(&self) -> String {
        format!("{} {} {}", self.method.name(), self.network, self.user)
    }

    pub fn fields(&self) -> Fields {
        let meta = (!self.meta.is_empty()).then(|| self.meta.clone().into_bytes());
        meta.into_iter().map(|meta| ("meta".to_owned(), Some(meta))).collect()
    }

    /// One for each user that the client names: `{"usernames": "all"|[..], "cidr", "authmethod", "meta"}`.
    pub fn parse(value: Value) -> Result<Vec<Self>, Refusal> {
        let mut data = Data::new("source", value)?;
        // Only listed sources have one.
        data.take("id");
        let users = names_or_all(&mut data, "usernames")?;
        let network = parse_network(&data.required("cidr", BYTES_MAX)?)?;
        let method = data.required("authmethod", BYTES_MAX)?;
        let method = Method::named(&method).ok_or_else(|| unknown_method(&method))?;
        let meta = data.take("meta").map_or(Ok(String::new()), |meta| pack_meta(&meta))?;
        data.end()?;
        let source = |user| Self { user, network, method, meta: meta.clone() };
        Ok(users.into_iter().map(source).collect())
    }

    pub fn show(&self) -> types::Source {
        let (usernames, cidr) = (show_role(&self.user), self.network.to_string());
        types::Source {
            id: None,
            usernames,
            cidr,
            authmethod: self.method.name(),
            meta: show_meta(&self.meta),
        }
    }
}

impl From<&StoredSource> for Source {
    fn from(source: &StoredSource) -> Self {
        let users = if source.user == ALL { Roles::All } else { Roles::Named(vec![source.user.clone()]) };
        Self { users, network: source.network, method: source.method }
    }
}

pub fn parse_network(text: &str) -> Result<Network, Refusal> {
    text.parse().map_err(|error: model::security::network::NetworkError| {
        Refusal::invalid_value(format!("cidr: {error}"))
    })
}

pub fn unknown_method(name: &str) -> Refusal {
    let name: String = name.chars().take(BYTES_MAX).collect();
    Refusal::invalid_value(format!("{name:?} is no method; there are {}", Method::NAMES.join(", ")))
}

/// `"all"`, or a list of names.
pub fn names_or_all(data: &mut Data, name: &str) -> Result<Vec<String>, Refusal> {
    let mut names = match data.take(name) {
        Some(Value::String(one)) => vec![one],
        Some(Value::Array(list)) if list.len() <= NAMES_MAX => {
            let names = list.into_iter().map(|name| match name {
                Value::String(name) => Ok(name),
                _ => Err(Refusal::invalid_value("names must be texts")),
            });
            names.collect::<Result<_, _>>()?
        }
        Some(Value::Array(_)) => {
            return Err(Refusal::property_range_limit(format!("{name} has at most {NAMES_MAX} entries")));
        }
        _ => vec![],
    };
    if names.is_empty() {
        return Err(Refusal::missing_required_value(format!("{name} is \"all\" or a list of names")));
    }
    names.sort_unstable();
    names.dedup();
    if names.iter().any(|name| name == ALL) {
        names = vec![ALL.to_owned()];
    }
    Ok(names)
}

pub fn show_role(role: &str) -> Names {
    if role == ALL { Names::All } else { Names::Named(vec![role.to_owned()]) }
}

const NAMES_MAX: usize = 1_024;
