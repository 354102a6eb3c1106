//! Checks a call against its declaration: permission, realm, and the number and names of its arguments.

use crate::arguments::Keywords;
use crate::declaration::{Access, Declaration, Service};
use crate::kinds::Scalar;
use crate::rejection::Rejection;
use base::uri::wamp;
use model::security::json;
use model::security::order::{Asker, Order};
use serde_json::Value;

/// An order that its caller may give.
#[derive(Clone)]
pub struct Call {
    pub asker: Asker,
    /// The realm that it is about.
    pub realm: String,
    /// The arguments after the realm.
    pub args: Vec<Value>,
    pub kwargs: Keywords,
}

impl Declaration {
    pub fn admit(&self, order: Order) -> Result<Call, Rejection> {
        let Order { asker, args, kwargs, .. } = order;
        if matches!(self.access, Access::Gateway(_)) != asker.is_gateway() {
            return Err(Rejection::unknown_procedure(self.name));
        }
        if self.service == Service::Security {
            self.check_rights(&asker, &asker.realm)?;
        }
        let args = if args.is_empty() { Ok(Vec::new()) } else { serde_json::from_str::<Vec<Value>>(&args) };
        let kwargs = if kwargs.is_empty() { Ok(Keywords::new()) } else { serde_json::from_str(&kwargs) };
        let (Ok(mut args), Ok(kwargs)) = (args, kwargs) else {
            return Err(Rejection::invalid("the arguments must be a list and an object"));
        };
        let (least, most) = self.counts();
        if !self.takes(args.len()) {
            let count = if least == most { least.to_string() } else { format!("{least} to {most}") };
            let realm = if self.has_realm { ", and before them a realm if you like" } else { "" };
            let text = format!("{} takes {count} arguments{realm}; {} were given", self.name, args.len());
            return Err(Rejection::invalid(text));
        }
        let realm = match (self.has_realm && args.len() > least).then(|| args.remove(0)) {
            None => asker.realm.clone(),
            Some(Value::String(realm)) => realm,
            Some(_) => return Err(Rejection::invalid("the first argument must be the name of a realm")),
        };
        self.check_rights(&asker, &realm)?;
        Ok(Call { asker, realm, args, kwargs })
    }

    /// Whether it takes so many arguments, with or without a realm.
    pub fn takes(&self, count: usize) -> bool {
        let (least, most) = self.counts();
        (least..=most + usize::from(self.has_realm)).contains(&count)
    }

    fn counts(&self) -> (usize, usize) {
        (self.positional().filter(|it| it.is_required).count(), self.positional().count())
    }

    /// Commands print these texts, so each service keeps its released wording.
    fn check_rights(&self, asker: &Asker, realm: &str) -> Result<(), Rejection> {
        let lacks_all = matches!(self.access, Access::ReadAll | Access::ReadPrivate | Access::Operator(_))
            && !asker.is_operator;
        let lacks_write = !matches!(self.access, Access::Read | Access::ReadAll) && asker.is_viewer;
        let (is_foreign, name) = (realm != asker.realm && !asker.is_operator, self.name);
        let text = match self.service {
            Service::Security if lacks_all => format!("{name} is for administrators of all realms"),
            Service::Security if lacks_write => format!("you may read only, and {name} changes something"),
            Service::Security if is_foreign => format!("you may administer realm {:?} only", asker.realm),
            _ if lacks_write && self.audit().is_some() => "you may read only".to_owned(),
            _ if is_foreign => "you may administer your own realm only".to_owned(),
            _ if lacks_all || lacks_write => "this is for administrators of all realms".to_owned(),
            _ => return Ok(()),
        };
        Err(Rejection { uri: wamp::NOT_AUTHORIZED, text })
    }

    /// Refuses repeated, unknown and mistyped keywords by name, so that no mistake falls back to a default.
    pub fn check_order(&self, order: &Order) -> Result<(), Rejection> {
        let malformed = |part, error| Rejection::invalid(format!("the {part}: {error}"));
        if !order.args.is_empty() {
            json::check(order.args.as_bytes()).map_err(|error| malformed("arguments", error))?;
        }
        if order.kwargs.is_empty() {
            return Ok(());
        }
        let given: Keywords = json::parse(order.kwargs.as_bytes()).map_err(|it| malformed("keywords", it))?;
        self.check_keys(self.positional().count(), &given)?;
        for parameter in &self.parameters {
            let expected = match (parameter.scalar, given.get(parameter.name).filter(|it| !it.is_null())) {
                (Some(Scalar::Text), Some(value)) if !value.is_string() => "a text",
                (Some(Scalar::Integer), Some(value)) if !value.is_u64() && !value.is_i64() => {
                    "a whole number"
                }
                (Some(Scalar::Flag), Some(value)) if !value.is_boolean() => "true or false",
                _ => continue,
            };
            return Err(Rejection::invalid(format!("{} must be {expected}", parameter.name)));
        }
        Ok(())
    }

    /// Refuses keywords that are unknown, or among the `leading` arguments that came by position.
    pub fn check_keys(&self, leading: usize, kwargs: &Keywords) -> Result<(), Rejection> {
        let names = |wanted| {
            self.parameters.iter().filter(move |it| it.may_be_positional == wanted).map(|it| it.name)
        };
        if leading > names(true).count() {
            let names = names(true).collect::<Vec<_>>().join(", ");
            return Err(Rejection::invalid(format!("{} takes only ({names}) by position", self.name)));
        }
        let known = || names(true).skip(leading).chain(names(false));
        let Some(key) = kwargs.keys().find(|key| known().all(|name| name != *key)) else { return Ok(()) };
        let mut known: Vec<_> = known().collect();
        known.sort_unstable();
        Err(Rejection::unknown_key(self.name, key, &known))
    }
}
