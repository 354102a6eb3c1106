//! The kinds of requests and answers between shards.

use codec::http::{Content, Problem};
use codec::wamp::Serializer;

/// How to cancel a call (WAMP advanced profile, "Call Canceling").
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum CancelMode {
    /// Does not interrupt the callee.
    Skip = 0,
    /// Interrupts the callee and waits for its answer.
    Kill = 1,
    /// Interrupts the callee without waiting for its answer.
    KillNoWait = 2,
}

/// Between a shard and the home shard of an MQTT client id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lookup {
    /// A connection of the sender holds the id from now on. It is answered like `Ask`.
    Enter,
    Ask,
    /// A connection of another node claims the id. It is answered like `Ask`.
    Visit,
    Leave,
    Answer {
        is_in_use: bool,
        /// How often the id has connected lately.
        connects: u16,
    },
}

impl CancelMode {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Kill => "kill",
            Self::KillNoWait => "killnowait",
        }
    }

    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Skip, Self::Kill, Self::KillNoWait].into_iter().find(|mode| *mode as u8 == number)
    }
}

/// From a connection to the session it carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum ToHolder {
    /// The client asks for the session; the bytes are a packed `Ask`.
    Ask = 0,
    Message = 1,
    /// The client has taken the latest frames.
    Taken = 2,
    /// The connection is closed.
    Gone = 3,
    /// The client sent an invalid message: `close code u16 │ text`.
    Broken = 4,
    /// A message exceeded the size limit: `message_max u32 │ its beginning`. Only between shards of one node.
    TooLarge = 5,
}

/// From a session to the connection that carries it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum ToTunnel {
    Accepted = 0,
    Refused = 1,
    /// Frames in the format of RawSocket.
    Frames = 2,
    /// The session has handled this many bytes (u32) of messages.
    Handled = 3,
    /// The session has ended or moved to another connection: `close code u16`.
    End = 4,
}

impl ToHolder {
    pub fn from_number(number: u8) -> Option<Self> {
        let all = [Self::Ask, Self::Message, Self::Taken, Self::Gone, Self::Broken];
        all.into_iter().find(|op| *op as u8 == number)
    }
}

impl ToTunnel {
    pub fn from_number(number: u8) -> Option<Self> {
        let all = [Self::Accepted, Self::Refused, Self::Frames, Self::Handled, Self::End];
        all.into_iter().find(|op| *op as u8 == number)
    }
}

/// From an HTTP request, or its connection, to a transport.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransportRequest {
    /// The body contains messages.
    Send(Content),
    /// Asks for messages, and waits a while if there are none.
    Receive,
    Close,
    /// The latest answer has been sent.
    Taken,
    /// The connection has closed; the latest answer may not have been sent.
    Gone,
}

/// The answer of a transport to an HTTP request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransportAnswer {
    Accepted,
    /// No message arrived in time.
    Empty,
    Refused(Problem),
    /// The bytes are the body of the response.
    Messages(Serializer),
    /// Starts an event stream.
    Begin,
    /// The bytes are events of the stream.
    Events,
    /// The bytes are the last events of the stream.
    End,
}
