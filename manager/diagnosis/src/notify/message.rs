//! The words of notifications.

use shoal_common::finding::{Code, Severity};
use shoal_state::{command::Topic, state::Incident};

/// Discord refuses a text of more than 2,000 characters, and a message that is refused holds up all later ones.
const TEXT_MAX_BYTES: usize = 2000;

/// An incident as programs read it. What does not apply is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Event {
    /// `began`, `ended`, `failed` or `test`.
    pub kind: &'static str,
    pub code: String,
    pub severity: &'static str,
    pub host: String,
    pub object: String,
    pub message: String,
}

impl Event {
    pub fn test() -> Self {
        let message = "findings and failed releases, jobs and snapshots will be posted here".to_owned();
        Self { kind: "test", code: "Test".to_owned(), message, ..Self::default() }
    }

    pub fn of(incident: &Incident) -> Self {
        let failed = |code: &str, object: &dyn ToString, message: &str| Self {
            kind: "failed",
            code: code.to_owned(),
            severity: Severity::Error.as_str(),
            host: String::new(),
            object: object.to_string(),
            message: message.to_owned(),
        };
        match incident {
            Incident::FindingBegan { topic, message } => Self::of_finding("began", topic, message),
            Incident::FindingEnded { topic } => Self::of_finding("ended", topic, ""),
            Incident::UpdatePaused { service } => failed("ReleaseFailed", service, "its update is paused"),
            Incident::RolledBack { service } => failed("ReleaseFailed", service, "it goes back to an earlier version"),
            Incident::RollbackPaused { service } => failed("ReleaseFailed", service, "its rollback is paused"),
            Incident::JobFailed { service, exit_code } => {
                let code = exit_code.map(|code| format!(" with exit code {code}")).unwrap_or_default();
                failed("JobFailed", service, &format!("a task has failed{code}"))
            }
            Incident::SnapshotFailed { slot } => failed("SnapshotFailed", slot, "its volumes were not saved"),
            Incident::RestoreFailed { slot } => failed("RestoreFailed", slot, "its volumes were not restored"),
            Incident::Omitted { failures } => {
                failed("Omitted", &"", &format!("the queue was full; further failures: {failures}"))
            }
        }
    }

    fn of_finding(kind: &'static str, topic: &Topic, message: &str) -> Self {
        let Topic { code, host, object } = topic.clone();
        let severity = code.parse().map_or(Severity::Warning, Code::severity).as_str();
        Self { kind, code, severity, host, object, message: message.to_owned() }
    }

    fn line(&self) -> String {
        let label = if matches!(self.kind, "began" | "failed") { self.severity } else { self.kind };
        let parts = [(" ", &self.code), (" of ", &self.object), (" on ", &self.host), (": ", &self.message)];
        let parts = parts.into_iter().filter(|(_, part)| !part.trim().is_empty());
        parts.fold(label.to_uppercase(), |line, (before, part)| line + before + &quoted(part))
    }
}

/// The text for a chat, and how many of the events it has. That is at least one, and the others need another message.
pub fn text(cluster: &str, manager: &str, events: &[Event]) -> (String, usize) {
    let mut text = format!("Shoal cluster {}, from {}:", quoted(cluster), quoted(manager));
    for (count, line) in events.iter().map(Event::line).enumerate() {
        if count > 0 && text.len() + line.len() >= TEXT_MAX_BYTES {
            return (text, count);
        }
        text = text + "\n" + &line;
        if text.len() > TEXT_MAX_BYTES {
            // A line is nearly all quotations, and an open one would show its text as Markdown.
            let cut = text.floor_char_boundary(TEXT_MAX_BYTES - "…`".len());
            return (format!("{}…`", text[..cut].trim_end_matches('`')), 1);
        }
    }
    (text, events.len())
}

/// A code span, in which neither chat reads Markdown. Both expand `<!here>` and `<URL|label>` before they look for spans, and
/// they share no way to escape those, so similar characters replace the special ones.
fn quoted(text: &str) -> String {
    let inert = text.chars().map(|c| match c {
        '`' => '\'',
        '<' => '‹',
        '>' => '›',
        '@' => '＠',
        '&' => '＆',
        // Separators of lines, and changes of the writing direction.
        '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => ' ',
        c if c.is_control() => ' ',
        c => c,
    });
    format!("`{}`", String::from_iter(inert).trim().replace("://", ":\u{200b}//"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_is_too_long_for_discord_and_each_has_an_event() {
        for (object, message) in [("web", "its host is silent"), (&"@".repeat(400)[..], &"<".repeat(400)[..])] {
            let event = Event { object: object.to_owned(), message: message.to_owned(), ..Event::test() };
            let mut events = &vec![event; 100][..];
            while !events.is_empty() {
                let (text, count) = text("3f9c", "m1", events);
                assert!(text.len() <= 2000 && count > 0 && text.matches('`').count() % 2 == 0, "{text}");
                assert_eq!(text.lines().count(), 1 + count);
                events = &events[count..];
            }
        }
    }
}
