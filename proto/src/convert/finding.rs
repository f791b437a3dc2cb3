//! A finding is a fault as users see it: with its severity, its place and its remedy.

use shoal_common::finding::{Code, Severity};

use crate::pb;

impl pb::Finding {
    /// `host` and `object` may be empty. An unknown code comes from a host with a later version, and gives a warning without
    /// a remedy.
    pub fn new(code: &str, host: &str, object: &str, message: String) -> Self {
        let known = code.parse::<Code>().ok();
        Self {
            code: code.to_owned(),
            severity: known.map_or(Severity::Warning, Code::severity).as_str().to_owned(),
            host: host.to_owned(),
            object: object.to_owned(),
            message,
            remedy: known.map(|code| code.remedy_for(host, object)).unwrap_or_default(),
            id: Vec::from_iter([code, host, object].into_iter().filter(|part| !part.is_empty())).join(" "),
            command: known.and_then(|code| code.command_for(host, object)).unwrap_or_default(),
            ..Self::default()
        }
    }

    pub fn is(&self, code: Code) -> bool {
        self.code == code.as_str()
    }

    pub fn is_note(&self) -> bool {
        self.severity == Severity::Note.as_str()
    }

    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error.as_str()
    }
}
