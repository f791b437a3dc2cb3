//! Limits against files that expand: a short YAML document can describe billions of values.

use crate::{
    Diagnostic, Position,
    diagnostic::error,
    tree::{Node, Size},
};

/// The maximum size of a file, enough for 3,000 services. Docker's loader has no limit. The longest public stack file
/// has 60 kB.
pub const MAX_FILE_BYTES: usize = 4 << 20;
/// The deepest nesting. The deepest key of the format is at level 9. All passes recurse, so this also limits the stack.
pub(crate) const MAX_DEPTH: usize = 64;
/// The maximum number of values in all files together, after aliases, `extends`, `env_file` and port ranges have been
/// expanded. An ordinary service has about 50.
const MAX_VALUES: usize = 250_000;
/// The maximum size of all files, plus their keys and text after variables and aliases have been replaced.
pub(crate) const MAX_TEXT_BYTES: usize = 16 << 20;

/// What one load may still use.
#[derive(Debug)]
pub(crate) struct Budget {
    values: usize,
    text_bytes: usize,
    /// The error of the first exceeded limit. All later requests return the same error, so it is reported once.
    excess: Option<Diagnostic>,
}

impl Default for Budget {
    fn default() -> Self {
        Self { values: MAX_VALUES, text_bytes: MAX_TEXT_BYTES, excess: None }
    }
}

impl Budget {
    pub(crate) fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// Fails if an earlier request has exceeded a limit.
    pub(crate) fn check(&self) -> Result<(), Diagnostic> {
        self.excess.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn spend(&mut self, size: Size, at: &Position) -> Result<(), Diagnostic> {
        self.check()?;
        let excess = match (self.values.checked_sub(size.values), self.text_bytes.checked_sub(size.text_bytes)) {
            (Some(values), Some(text_bytes)) => {
                (self.values, self.text_bytes) = (values, text_bytes);
                return Ok(());
            }
            (None, _) => error(
                at,
                format!("the files have more than {MAX_VALUES} values here"),
                "each use of an alias, `extends` or `env_file` counts, and each port of a range; use fewer",
            ),
            (_, None) => error(
                at,
                format!("the files have more than {} MiB of text here", MAX_TEXT_BYTES >> 20),
                "each use of an alias, `extends`, `env_file` or a variable counts; use fewer",
            ),
        };
        Err(self.excess.insert(excess).clone())
    }

    pub(crate) fn text(&mut self, text_bytes: usize, at: &Position) -> Result<(), Diagnostic> {
        self.spend(Size { text_bytes, ..Size::default() }, at)
    }

    /// Counts a file that has been read.
    pub(crate) fn file(&mut self, bytes: usize, at: &Position) -> Result<(), Diagnostic> {
        self.text(bytes.min(MAX_FILE_BYTES), at)?;
        if bytes > MAX_FILE_BYTES {
            return Err(error(at, format!("the file has {bytes} bytes"), format!("at most {MAX_FILE_BYTES} are read")));
        }
        Ok(())
    }

    /// Copies a node, and counts it as if the file contained it twice.
    pub(crate) fn copy(&mut self, node: &Node, at: &Position) -> Result<Node, Diagnostic> {
        // Check before measuring the node, because that takes time too.
        self.check()?;
        self.spend(node.size(), at)?;
        Ok(node.clone())
    }
}

#[cfg(test)]
mod tests;
