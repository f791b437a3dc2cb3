//! Prints the lines of containers. A line that had no newline gets one only if another container's line follows it.

use crate::{
    failure::{Exit, Failure},
    out,
};

/// A line of a container, or a part of one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Line<'a> {
    /// The id of the container that wrote the line.
    pub(super) source: u64,
    /// The line's time and its container's name, if the user wants them.
    pub(super) prefix: &'a str,
    pub(super) text: &'a [u8],
    pub(super) stderr: bool,
    /// The line did not end with a newline.
    pub(super) partial: bool,
}

#[derive(Debug, Default)]
pub(super) struct LogOutput {
    /// For stdout and for stderr, the container whose last line lacks its newline.
    unfinished: [Option<u64>; 2],
    /// Lines are missing, and a notice has said which.
    pub(super) is_incomplete: bool,
}

impl LogOutput {
    pub(super) fn print(&mut self, line: Line<'_>) -> Result<(), Failure> {
        let bytes = self.bytes(line);
        if line.stderr { out::log_aside(&bytes) } else { out::log(&bytes) }
    }

    /// The result of the command, once the last line is printed.
    pub(super) fn finish(self) -> Result<(), Failure> {
        match self.is_incomplete {
            true => Err(Failure::new(Exit::General, "the log is incomplete: the notes above say what is missing")),
            false => Ok(()),
        }
    }

    fn bytes(&mut self, line: Line<'_>) -> Vec<u8> {
        let unfinished = &mut self.unfinished[usize::from(line.stderr)];
        let (before, prefix) = match std::mem::replace(unfinished, line.partial.then_some(line.source)) {
            None => ("", line.prefix),
            Some(source) if source == line.source => ("", ""),
            Some(_) => ("\n", line.prefix),
        };
        let end = if line.partial { "" } else { "\n" };
        [before.as_bytes(), prefix.as_bytes(), line.text, end.as_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_line_of_another_container_ends_an_unfinished_one() {
        let mut output = LogOutput::default();
        let lines = [(1, "a", true), (1, "b", false), (1, "c", true), (2, "d", false), (1, "e", true)];
        let printed = lines.map(|(source, text, partial)| {
            output.bytes(Line { source, prefix: &format!("{source}|"), text: text.as_bytes(), stderr: false, partial })
        });
        assert_eq!(printed.concat(), b"1|ab\n1|c\n2|d\n1|e");
    }
}
