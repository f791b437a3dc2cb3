//! The result of a trace: its hops in order, and the first fault.

use shoal_common::finding::Code;
use shoal_proto::pb;

use super::{end::End, wireguard::TRACE_AGAIN};
use crate::show::count;

// The states of a hop, as the reply spells them.
pub(crate) const OK: &str = "ok";
pub(crate) const BROKEN: &str = "broken";
pub(crate) const UNKNOWN: &str = "unknown";
pub(crate) const UNREACHED: &str = "unreached";

#[derive(Debug, Default)]
pub struct Verdict {
    pub(crate) hops: Vec<pb::Hop>,
    /// The first fault on the route.
    pub(crate) fault: Option<(Code, String)>,
    /// The service or container that the remedy should name. It may be empty.
    pub(crate) object: String,
    pub(crate) backends: Vec<pb::TracedBackend>,
    pub(crate) untried: usize,
}

pub(crate) fn hop(name: &str, host: &str, should: String) -> pb::Hop {
    pb::Hop { name: name.to_owned(), host: host.to_owned(), state: OK.to_owned(), should, ..Default::default() }
}

impl Verdict {
    pub(crate) fn broken(hop: pb::Hop, code: Code, message: String) -> Self {
        let mut verdict = Self::default();
        verdict.push(hop, Some((code, message)));
        verdict
    }

    /// The host of the source has not answered, so no packet was sent.
    pub fn silent_source(from: &End, why: &str) -> Self {
        let hop = hop("source", &from.host, format!("{} sends the packet", from.name));
        Self::broken(hop, Code::HostSilent, format!("{} cannot send it: {why}", from.host))
    }

    /// Whether a capture that lasts [`super::HANDSHAKE_CAPTURE`] would name the host at fault.
    pub fn needs_longer_capture(&self) -> bool {
        self.fault.as_ref().is_some_and(|(_, message)| message.ends_with(TRACE_AGAIN))
    }

    /// Puts these hops before the others.
    pub fn after(mut self, earlier: Vec<pb::Hop>) -> Self {
        self.hops.splice(..0, earlier);
        self
    }

    pub fn object(&self) -> &str {
        &self.object
    }

    pub(crate) fn about(self, object: &str) -> Self {
        Self { object: object.to_owned(), ..self }
    }

    /// `ends` supplies the fields `from` and `to`.
    pub fn reply(self, ends: pb::TraceReply) -> pb::TraceReply {
        let (code, message) = self.fault.unzip();
        let host = self.hops.iter().find(|hop| hop.state == BROKEN).map_or("", |hop| &hop.host);
        pb::TraceReply {
            arrived: code.is_none(),
            code: code.map(|code| code.to_string()).unwrap_or_default(),
            remedy: code.map(|code| code.remedy_for(host, &self.object)).unwrap_or_default(),
            message: message.unwrap_or_default(),
            hops: self.hops,
            backends: self.backends,
            untried: count(self.untried),
            ..ends
        }
    }

    /// Adds a hop. Only the first fault counts, and all later hops are `unreached`.
    pub(crate) fn push(&mut self, mut hop: pb::Hop, fault: Option<(Code, String)>) {
        if self.fault.is_some() {
            hop = pb::Hop { state: UNREACHED.to_owned(), saw: String::new(), ..hop };
        } else if let Some((code, _)) = &fault {
            (if *code == Code::HostSilent { UNKNOWN } else { BROKEN }).clone_into(&mut hop.state);
            self.fault = fault;
        }
        self.hops.push(hop);
    }
}
