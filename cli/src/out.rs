//! The only module that writes to the terminal. Results go to stdout, everything else to stderr.
//!
//! Names, messages and logs come from other hosts and from containers, so a terminal gets them made safe by [`inert`].
//! Tables, plans, notes and errors are for people, who may read them in the log of a pipeline: they are always made safe. Other
//! results reach a file or a program unchanged, and so does the output of an attached process.

use comfy_table::{ContentArrangement, Table, presets};
use owo_colors::{OwoColorize as _, Stream};
use serde::Serialize;
use std::io::{self, IsTerminal, Write as _};

use crate::{failure::Failure, inert};

/// Prints one line of the result.
pub(crate) fn line(text: impl AsRef<str>) -> Result<(), Failure> {
    let mut line = shown(io::stdout().is_terminal(), text.as_ref());
    line.push('\n');
    settle(io::stdout().lock().write_all(line.as_bytes()))
}

/// Prints one line of a plan or a list. Line breaks in the text do not split it.
pub(crate) fn row(text: impl AsRef<str>) -> Result<(), Failure> {
    line(one_line(text.as_ref()))
}

/// Prints `text` after `head` in lines of at most 80 columns, unless a word is longer. All lines have the indent of `head`.
pub(crate) fn wrapped(head: &str, text: &str) -> Result<(), Failure> {
    const COLUMNS: usize = 80;
    let indent = head.chars().count();
    let mut lines = vec![head.to_owned()];
    for word in one_line(text).split_whitespace() {
        match lines.last_mut().map(|last| (last.chars().count(), last)) {
            Some((length, last)) if length == indent => last.push_str(word),
            Some((length, last)) if length + 1 + word.chars().count() <= COLUMNS => last.extend([" ", word]),
            _ => lines.push(format!("{:indent$}{word}", "")),
        }
    }
    lines.iter().try_for_each(|line| row(line.trim_end()))
}

fn one_line(text: &str) -> String {
    inert::text(&text.replace(['\n', '\r'], " "))
}

fn shown(on_a_terminal: bool, text: &str) -> String {
    if on_a_terminal { inert::text(text) } else { text.to_owned() }
}

pub(crate) fn is_a_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Prints a line that a container wrote to its stdout.
pub(crate) fn log(raw: &[u8]) -> Result<(), Failure> {
    settle(write_log(io::stdout().lock(), raw))
}

/// Prints a line that a container wrote to its stderr.
pub(crate) fn log_aside(raw: &[u8]) -> Result<(), Failure> {
    settle(write_log(io::stderr().lock(), raw))
}

fn write_log(mut to: impl io::Write + IsTerminal, raw: &[u8]) -> io::Result<()> {
    if to.is_terminal() {
        to.write_all(&inert::log(raw))?
    } else {
        to.write_all(raw)?
    }
    // The line may lack its newline, and would then stay in the buffer.
    to.flush()
}

/// Prints the output of an attached process at once, also if its line has not ended. It returns a broken pipe as an
/// error instead of exiting, because the caller may have to restore the terminal first.
pub(crate) fn both(stdout: &[u8], stderr: &[u8]) -> io::Result<()> {
    if !stdout.is_empty() {
        io::stdout().lock().write_all(stdout)?;
        io::stdout().lock().flush()?;
    }
    io::stderr().lock().write_all(stderr)
}

/// Exits quietly if the reader has gone (`| head`).
fn settle(written: io::Result<()>) -> Result<(), Failure> {
    match written {
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => Ok(other?),
    }
}

/// Prints one object on a line of its own.
pub(crate) fn json(value: &impl Serialize) -> Result<(), Failure> {
    line(serde_json::to_string(value).map_err(io::Error::from)?)
}

/// Prints an array, as Docker's `inspect` does.
pub(crate) fn json_array<T: Serialize>(values: &[T]) -> Result<(), Failure> {
    line(serde_json::to_string_pretty(values).map_err(io::Error::from)?)
}

/// Prints a table as Docker does: no borders, three spaces between columns, no cell cut or wrapped.
pub(crate) fn table(header: &[&str], rows: Vec<Vec<String>>) -> Result<(), Failure> {
    line(table_text(header, rows))
}

fn table_text(header: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header.to_vec());
    table.add_rows(rows.into_iter().map(|r| r.iter().map(|c| one_line(c)).collect::<Vec<_>>()));
    for column in table.column_iter_mut() {
        column.set_padding((0, 3));
    }
    table.lines().map(|l| l.trim_end().to_owned()).collect::<Vec<_>>().join("\n")
}

/// Prints a remark to stderr.
pub(crate) fn note(text: impl AsRef<str>) {
    // An error is ignored: if stderr is closed, there is nowhere to report it.
    let text = inert::text(text.as_ref());
    let _ = writeln!(io::stderr().lock(), "{text}");
}

pub(crate) fn warnings(warnings: &[String]) {
    warnings.iter().for_each(|warning| note(format!("warning: {warning}")));
}

/// Prints the error that ends a command.
pub(crate) fn error(message: &str) {
    let word = "error:".if_supports_color(Stream::Stderr, |t| t.red()).to_string();
    let message = inert::text(message);
    let _ = writeln!(io::stderr().lock(), "{word} {message}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_looks_like_dockers_and_cuts_nothing() {
        let long = "no address left in net app (254 of 254; 31 held by stopped tasks for 4 s more)".repeat(4);
        let rows = vec![
            vec!["svc-1".to_owned(), "web".to_owned(), long.clone()],
            vec!["svc-12".into(), "a".into(), "x\ny\x1b".into()],
        ];
        let want = format!("ID       NAME   ERROR\nsvc-1    web    {long}\nsvc-12   a      x y\\u{{1b}}");
        assert_eq!(table_text(&["ID", "NAME", "ERROR"], rows), want);
    }
}
