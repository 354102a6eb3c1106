//! The data of a request, as expressions read it.

use base::labels;
use codec::wamp::OwnedValue;
use std::borrow::Cow;

/// Supplies inputs on demand, so a request pays only for those that are read.
pub trait Context {
    /// Called at every use of the input: large values should be lent.
    fn input(&self, input: Input) -> Option<Cow<'_, OwnedValue>>;
}

labels! {
    /// A value that is unknown at load.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Input {
        Id = "request.id",
        Method = "request.method",
        Scheme = "request.scheme",
        Peer = "request.peer",
        Peername = "request.peername",
        Path = "request.path",
        Host = "request.host",
        Port = "request.port",
        Headers = "request.headers",
        Language = "request.language",
        QueryString = "request.query_string",
        QueryParams = "request.query_params",
        Bindings = "request.bindings",
        Body = "request.body",
        BodyLength = "request.body_length",
        Security = "security",
        Result = "action.result",
        Error = "action.error",
    }
}

/// A set of inputs.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Inputs(u32);

impl Inputs {
    pub fn insert(&mut self, input: Input) {
        self.0 |= 1 << input as u32;
    }

    pub fn contains(self, input: Input) -> bool {
        self.0 & (1 << input as u32) != 0
    }
}

/// Inputs that outlive the bytes of their request.
#[derive(Clone, Default, Debug)]
pub struct Values(Vec<(Input, OwnedValue)>);

impl Values {
    pub fn set(&mut self, input: Input, value: OwnedValue) {
        self.0.retain(|(other, _)| *other != input);
        self.0.push((input, value));
    }
}

impl Context for Values {
    fn input(&self, input: Input) -> Option<Cow<'_, OwnedValue>> {
        self.0.iter().find(|(other, _)| *other == input).map(|(_, value)| Cow::Borrowed(value))
    }
}
