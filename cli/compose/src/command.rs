//! Splits a `command` or `entrypoint` that is given as one text into its words.
//!
//! `docker stack deploy` splits much as a shell does, and so does the dialect of Swarm. Compose has its own rules, those of
//! go-shellwords 1.0.14. `shoal up` follows them.

use shoal_common::{Invalid, text};

use crate::{
    Position,
    diagnostic::Report,
    tree::{Node, Value},
};

/// A note quotes at most this much of a command.
const MAX_SHOWN_BYTES: usize = 100;

/// A text as `shoal up` splits it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandLine {
    pub words: Vec<String>,
    /// What works differently than the text says, and what to write instead.
    pub note: Option<(String, &'static str)>,
}

impl CommandLine {
    /// `key` names the text in errors and notes.
    pub fn split(key: &str, line: &str) -> Result<Self, Invalid> {
        let Some((words, dropped)) = as_compose(line) else {
            // Earlier releases ran such a command, so it is not refused.
            let advice = "Shoal passes them on as text; write it as a list, which is the same in both";
            let note = (format!("Compose refuses the parentheses or backticks of this `{key}`"), advice);
            return Ok(Self { words: as_shell(key, line)?, note: Some(note) });
        };
        let note = (!dropped.is_empty()).then(|| {
            let dropped = text::cut(dropped.trim_end().to_owned(), MAX_SHOWN_BYTES);
            let advice = "as in Compose, no shell reads it, so write sh -c '…' to run the rest";
            (format!("`{key}` ends before {dropped:?}"), advice)
        });
        Ok(Self { words, note })
    }
}

/// Splits the texts of a service for `shoal up`. The files are merged already, so an overridden text gets no note.
pub(crate) fn split_texts(service: &mut Node, report: &mut Report) {
    for key in ["command", "entrypoint"] {
        let Some(node) = service.keys().get_mut(key) else { continue };
        let Some(text) = node.as_text() else { continue };
        let line = CommandLine::split(key, text).map_err(|invalid| report.invalid(&node.at, invalid)).ok();
        node.value = line.as_ref().map_or(Value::Null, |line| list(&line.words, &node.at));
        if let Some((problem, advice)) = line.and_then(|line| line.note) {
            report.note(&node.at, problem, advice);
        }
    }
}

pub(crate) fn list(words: &[String], at: &Position) -> Value {
    Value::List(words.iter().map(|text| word(text, at)).collect())
}

/// Docker refuses a number or a boolean in a command, so no word is a plain scalar.
pub(crate) fn word(text: &str, at: &Position) -> Node {
    Node::new(Value::Text { text: text.to_owned(), plain: false }, at)
}

pub(crate) fn as_shell(key: &str, line: &str) -> Result<Vec<String>, Invalid> {
    shlex::split(line).ok_or_else(|| Invalid::because(key, line, "a quotation mark is not closed"))
}

/// Returns the words, and the rest of the line from the first operator of a shell on. `None` means that Compose refuses the line.
fn as_compose(line: &str) -> Option<(Vec<String>, &str)> {
    let (mut words, mut word, mut word_start) = (Vec::new(), None::<String>, 0);
    // Backticks and `$(…)` hold a word together as quotation marks do, but they stay in it.
    let (mut quote, mut in_backticks, mut in_parentheses) = (None, false, false);
    let (mut chars, mut end) = (line.char_indices(), line.len());
    while let Some((index, mut c)) = chars.next() {
        let in_substitution = in_backticks || in_parentheses;
        let is_bare = quote.is_none() && !in_substitution;
        match c {
            '\\' if in_substitution => {
                word.get_or_insert_default().push(c);
                c = chars.next()?.1;
            }
            '\\' if quote != Some('\'') => {
                c = match chars.next()?.1 {
                    't' => '\t',
                    'n' => '\n',
                    escaped => escaped,
                };
            }
            ' ' | '\t' | '\r' | '\n' if is_bare => {
                words.extend(word.take());
                word_start = index + 1;
                continue;
            }
            '"' | '\'' if !in_substitution && quote.is_none_or(|open| open == c) => {
                quote = quote.xor(Some(c));
                word.get_or_insert_default();
                continue;
            }
            '`' if quote.is_none() && !in_parentheses => in_backticks = !in_backticks,
            '(' | ')' if quote.is_none() && !in_backticks => {
                let opens =
                    !in_parentheses && word.as_ref().is_some_and(|it| it.ends_with('$') && !it.ends_with("\\$"));
                let is_expected = if c == '(' { opens } else { in_parentheses };
                if !is_expected {
                    return None;
                }
                in_parentheses = opens;
            }
            ';' | '&' | '|' | '<' | '>' if is_bare => {
                // The number of `2>` is no word.
                let is_number = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_digit());
                let descriptor = word.take_if(|word| c == '>' && is_number(word));
                end = if descriptor.is_some() { word_start } else { index };
                break;
            }
            _ => {}
        }
        word.get_or_insert_default().push(c);
    }
    words.extend(word);
    (quote.is_none() && !in_backticks && !in_parentheses).then(|| (words, &line[end..]))
}
