//! The details of an INVOCATION.
//!
//! In a progressive call the options of the first CALL apply to all parts, and only `progress` of later ones
//! counts (WAMP, advanced profile, "Freezing of Options in Progressive Call Invocations"). So the callee's
//! shard stores the details.

/// The details common to all INVOCATIONs of a call, that is all but `progress`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Details<'a> {
    /// The procedure URI, for callees that registered a pattern.
    pub procedure: Option<&'a str>,
    pub receive_progress: bool,
    pub trustlevel: bool,
    /// Milliseconds; 0 if not disclosed.
    pub timeout_ms: u32,
    /// Session id and packed identity of a caller that is disclosed.
    pub caller: Option<(u64, &'a [u8])>,
    /// Packed attributes of payload passthru mode.
    pub ppt: &'a [u8],
}

impl Details<'_> {
    pub fn keep(&self) -> Box<KeptDetails> {
        let Self { procedure, receive_progress, trustlevel, timeout_ms, caller, ppt } = *self;
        Box::new(KeptDetails {
            procedure: procedure.map(Box::from),
            receive_progress,
            trustlevel,
            timeout_ms,
            caller: caller.map(|(session, who)| (session, who.into())),
            ppt: ppt.into(),
        })
    }
}

/// Owned [`Details`] of an open progressive call. All parts have bounded lengths.
#[derive(Debug)]
pub struct KeptDetails {
    procedure: Option<Box<str>>,
    receive_progress: bool,
    trustlevel: bool,
    timeout_ms: u32,
    caller: Option<(u64, Box<[u8]>)>,
    ppt: Box<[u8]>,
}

impl KeptDetails {
    pub fn details(&self) -> Details<'_> {
        Details {
            procedure: self.procedure.as_deref(),
            receive_progress: self.receive_progress,
            trustlevel: self.trustlevel,
            timeout_ms: self.timeout_ms,
            caller: self.caller.as_ref().map(|(session, who)| (*session, &**who)),
            ppt: &self.ppt,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_details_read_back() {
        let said = Details {
            procedure: Some("a.b"),
            receive_progress: true,
            trustlevel: true,
            timeout_ms: 5,
            caller: Some((7, &[])),
            ppt: &[1, 0, b'x', 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        };
        assert_eq!(said.keep().details(), said);
    }
}
