//! Draws the progress: lines that change in place on a terminal, lines with a timestamp elsewhere. Writes to stderr, so
//! that scripts can capture the id from stdout.

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use shoal_client::convergence::{Summary, TaskLine};
use shoal_common::{Timestamp, task::TaskState};
use std::{
    collections::BTreeMap,
    io::{IsTerminal as _, stderr},
    sync::LazyLock,
};

use super::and_more;
use crate::{inert, out};

/// With more tasks than this, show one line per reason instead of one per task.
const MAX_TASK_LINES: usize = 20;

/// The lines of all services that a command waits for.
static SCREEN: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

pub(super) enum Show {
    Nothing,
    Lines { last: Vec<String> },
    Bars { all: MultiProgress, bars: Vec<ProgressBar> },
}

impl Show {
    pub(super) fn new(quiet: bool) -> Self {
        if quiet {
            Self::Nothing
        } else if stderr().is_terminal() {
            Self::Bars { all: SCREEN.clone(), bars: vec![] }
        } else {
            Self::Lines { last: vec![] }
        }
    }

    pub(super) fn update(&mut self, s: &Summary, now: Timestamp) {
        match self {
            Self::Nothing => {}
            Self::Lines { last } => {
                let text = lines(s, false);
                for line in text.iter().filter(|l| !last.contains(l)) {
                    out::note(format!("{} {line}", shoal_docker::text::rfc3339(now.0)));
                }
                *last = text;
            }
            Self::Bars { all, bars } => {
                let text = lines(s, true);
                while bars.len() < text.len() {
                    // The template is constant and valid; the default style would show the message too.
                    let style =
                        ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_spinner());
                    bars.push(all.add(ProgressBar::new_spinner().with_style(style)));
                }
                for gone in bars.drain(text.len()..) {
                    gone.finish_and_clear();
                }
                for (bar, line) in bars.iter().zip(text) {
                    bar.set_message(inert::text(&line));
                }
                // indicatif skips draws that come too fast, and nothing would repeat the last one.
                bars.iter().for_each(ProgressBar::force_draw);
            }
        }
    }

    pub(super) fn warn(&self, warning: &str) {
        let note = || out::note(format!("warning: {warning}"));
        match self {
            Self::Bars { all, .. } => all.suspend(note),
            Self::Nothing | Self::Lines { .. } => note(),
        }
    }

    /// Leaves the last state on the screen.
    pub(super) fn end(&mut self, last_word: Option<&str>) {
        match self {
            Self::Nothing => {}
            Self::Lines { .. } => {}
            Self::Bars { all, bars } => {
                // The lines of other services go on below.
                let last = Vec::from_iter(bars.iter().map(ProgressBar::message));
                bars.drain(..).for_each(|bar| bar.finish_and_clear());
                all.suspend(|| last.iter().for_each(out::note));
            }
        }
        if let (Some(word), Self::Lines { .. } | Self::Bars { .. }) = (last_word, &self) {
            SCREEN.suspend(|| out::note(word));
        }
    }
}

fn lines(s: &Summary, every_task: bool) -> Vec<String> {
    if s.wanted == 0 && s.tasks.is_empty() && s.leaving == 0 {
        return vec![format!("{}: {}", s.name, if s.update.is_empty() { "no task is wanted" } else { &s.update })];
    }
    let leaving = if s.leaving == 0 { String::new() } else { format!(", {} old left", s.leaving) };
    let mut out = vec![format!("{}: {} of {} tasks done{leaving}", s.name, s.done, s.wanted)];
    if !s.update.is_empty() {
        out.push(format!("{}: {}", s.name, s.update));
    }
    out.extend(s.blocked.iter().take(MAX_TASK_LINES).map(|(why, names)| format!("{}: {why}", and_more(names))));
    if every_task && s.tasks.len() <= MAX_TASK_LINES {
        out.extend(s.tasks.iter().map(task));
        return out;
    }
    // Many tasks wait for the same reason: print one line per reason.
    let mut reasons: BTreeMap<(TaskState, &str), Vec<&str>> = BTreeMap::new();
    for t in s.tasks.iter().filter(|t| t.state != TaskState::Running) {
        reasons.entry((t.state, &t.message)).or_default().push(&t.name);
    }
    out.extend(reasons.into_iter().map(|((state, why), names)| {
        let why = if why.is_empty() { lower(state) } else { format!("{}: {why}", lower(state)) };
        format!("{}: {why}", and_more(&names))
    }));
    out
}

fn task(t: &TaskLine) -> String {
    let on = if t.node.is_empty() { String::new() } else { format!(" on {}", t.node) };
    let why =
        if t.message.is_empty() || t.state == TaskState::Running { String::new() } else { format!(": {}", t.message) };
    format!("  {}: {}{on}{why}", t.name, lower(t.state))
}

fn lower(state: TaskState) -> String {
    state.to_string().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting(n: u32) -> Summary {
        let tasks = (1..=n)
            .map(|i| TaskLine {
                name: format!("web.{i}"),
                node: String::new(),
                state: TaskState::Pending,
                message: "no address left in net app".into(),
            })
            .collect();
        Summary { name: "web".into(), done: 0, wanted: n, leaving: 1, tasks, ..Summary::default() }
    }

    #[test]
    fn the_reason_is_shown_in_full_and_once() {
        assert_eq!(
            lines(&waiting(2), true),
            [
                "web: 0 of 2 tasks done, 1 old left",
                "  web.1: pending: no address left in net app",
                "  web.2: pending: no address left in net app"
            ]
        );
        assert_eq!(lines(&waiting(300), true)[1..], ["web.1 and 299 more: pending: no address left in net app"]);
        assert_eq!(lines(&waiting(1), false)[1..], ["web.1: pending: no address left in net app"]);
        // A task without a reason is still listed.
        let mut pulling = waiting(2);
        pulling.tasks.iter_mut().for_each(|t| (t.state, t.message) = (TaskState::Preparing, String::new()));
        assert_eq!(lines(&pulling, false)[1..], ["web.1 and 1 more: preparing"]);
    }
}
