//! Variables in values: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:?error}`, `${NAME:+replacement}`, each also
//! without its colon, and `$$` for a dollar sign. Defaults may contain variables. A dollar sign that no name or brace
//! follows is text.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Position,
    diagnostic::Report,
    limits::{Budget, MAX_DEPTH, MAX_TEXT_BYTES},
    tree::{Node, Value},
};

pub(crate) type Variables = BTreeMap<String, String>;

/// Replaces the variables in all values below a node. Keys stay as they are.
pub(crate) fn interpolate(node: &mut Node, variables: &Variables, budget: &mut Budget, report: &mut Report) {
    match &mut node.value {
        Value::Text { text, .. } if text.contains('$') => {
            if let Some(expanded) = expand(text, variables, &node.at, budget, report) {
                *text = expanded;
            }
        }
        Value::Null | Value::Text { .. } => {}
        Value::List(items) => items.iter_mut().for_each(|node| interpolate(node, variables, budget, report)),
        Value::Map(map) => map.values_mut().for_each(|node| interpolate(node, variables, budget, report)),
    }
}

/// Returns the text with its variables replaced. On failure, it adds the reason to the report and returns `None`.
pub(crate) fn expand(
    text: &str,
    variables: &Variables,
    at: &Position,
    budget: &mut Budget,
    report: &mut Report,
) -> Option<String> {
    let mut template = Template {
        rest: text,
        variables,
        unset: BTreeSet::new(),
        free_bytes: budget.text_bytes().saturating_sub(text.len()),
    };
    let expanded = template.text(None, true, 0);
    for name in template.unset {
        let advice = format!("it counts as empty; set it, or write ${{{name}:-}}");
        report.note(at, format!("the variable {name} is not set"), advice);
    }
    match expanded {
        Ok(expanded) => budget.text(expanded.len(), at).map_err(|excess| report.add(excess)).ok().map(|()| expanded),
        Err((problem, advice)) => {
            report.error(at, problem, advice);
            None
        }
    }
}

struct Template<'a> {
    rest: &'a str,
    variables: &'a Variables,
    unset: BTreeSet<&'a str>,
    /// The number of bytes that the values of variables may still add.
    free_bytes: usize,
}

/// An error: the problem, and advice for the user.
type Wrong = (String, String);

impl<'a> Template<'a> {
    /// Reads to the end, or to the brace that closes `within`. Unless `live` is set, the text is only skipped, so a
    /// missing variable in it is no error.
    fn text(&mut self, within: Option<&str>, live: bool, depth: usize) -> Result<String, Wrong> {
        if depth > MAX_DEPTH {
            return Err(("variables are nested too deeply".to_owned(), format!("at most {MAX_DEPTH} levels are read")));
        }
        let mut out = String::new();
        let mut braces = 0;
        while let Some(c) = self.next() {
            match c {
                '$' => self.variable(&mut out, live, depth)?,
                '}' if within.is_some() && braces == 0 => return Ok(out),
                _ => {
                    braces += match c {
                        '{' => 1,
                        '}' => -1,
                        _ => 0,
                    };
                    out.push(c);
                }
            }
        }
        match within {
            Some(name) => Err((format!("${{{name} is not closed"), "add a }".to_owned())),
            None => Ok(out),
        }
    }

    /// Reads what follows a dollar sign.
    fn variable(&mut self, out: &mut String, live: bool, depth: usize) -> Result<(), Wrong> {
        let braced = match self.rest.chars().next() {
            Some('$') => {
                self.next();
                out.push('$');
                return Ok(());
            }
            Some('{') => self.next().is_some(),
            Some(c) if c.is_ascii_alphabetic() || c == '_' => false,
            Some(_) | None => {
                out.push('$');
                return Ok(());
            }
        };
        let name = self.name()?;
        let value = self.variables.get(name);
        let operator = if braced { self.operator(name)? } else { None };
        let Some((operator, colon)) = operator else {
            match value {
                Some(value) => self.put(value, out)?,
                None if live => drop(self.unset.insert(name)),
                None => {}
            }
            return Ok(());
        };
        // With a colon, an empty variable counts as unset.
        let value = value.filter(|value| !(colon && value.is_empty()));
        let uses_word = live && value.is_some() == (operator == '+');
        let word = self.text(Some(name), uses_word, depth + 1)?;
        match (operator, value) {
            ('?', None) if live => {
                let advice = if word.is_empty() { "set it".to_owned() } else { word };
                Err((format!("the variable {name} is required"), advice))
            }
            ('?' | '-', Some(value)) => self.put(value, out),
            ('-', None) | ('+', Some(_)) => {
                out.push_str(&word);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn name(&mut self) -> Result<&'a str, Wrong> {
        let end = self.rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
            let advice = "write $$ for a dollar sign, or ${NAME} for a variable";
            return Err(("no variable follows the dollar sign".to_owned(), advice.to_owned()));
        }
        self.rest = rest;
        Ok(name)
    }

    /// Reads what follows a name in braces. Returns the operator and whether it has a colon, or `None` at the closing
    /// brace.
    fn operator(&mut self, name: &str) -> Result<Option<(char, bool)>, Wrong> {
        let first = self.next();
        let colon = first == Some(':');
        match if colon { self.next() } else { first } {
            Some('}') if !colon => Ok(None),
            Some(operator @ ('-' | '?' | '+')) => Ok(Some((operator, colon))),
            _ => Err((
                format!("the variable {name} is not written as ${{{name}}}"),
                format!("after the name, expected }}, :-default, :?error or :+replacement, as in ${{{name}:-1}}"),
            )),
        }
    }

    fn put(&mut self, value: &str, out: &mut String) -> Result<(), Wrong> {
        self.free_bytes = self.free_bytes.checked_sub(value.len()).ok_or_else(|| {
            let advice = format!("the files may have {} MiB of text; use them less often", MAX_TEXT_BYTES >> 20);
            ("the values of the variables are too long".to_owned(), advice)
        })?;
        out.push_str(value);
        Ok(())
    }

    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(text: &str) -> (Option<String>, String) {
        let variables = [("A", "a"), ("B", "b"), ("EMPTY", ""), ("_x1", "x"), ("LONG", &"l".repeat(1 << 20))]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let at = Position { file: "f".into(), line: 1, column: 1 };
        let mut report = Report::default();
        let out = expand(text, &variables, &at, &mut Budget::default(), &mut report);
        let said: Vec<_> = report.finish().iter().map(ToString::to_string).collect();
        (out, said.join("\n"))
    }

    #[test]
    fn every_form_of_the_specification_is_replaced() {
        for (text, want) in [
            ("$A-${B}", "a-b"),
            ("$_x1.$A.", "x.a."),
            ("$$A $${A}", "$A ${A}"),
            ("^/a$ $(date) $1 5$", "^/a$ $(date) $1 5$"),
            ("${NONE:-$2y$05$1}", "$2y$05$1"),
            ("${EMPTY:-d}${EMPTY-d}", "d"),
            ("${NONE:-d}${NONE-d}", "dd"),
            ("${A:-d}${A-d}", "aa"),
            ("${A:+r}${EMPTY:+r}${EMPTY+r}${NONE+r}", "rr"),
            ("${A:?e}${EMPTY?e}", "a"),
            ("${NONE:-${ALSO:-${B}}}", "b"),
            ("${NONE:-$A$$}!", "a$!"),
            ("${NONE:-{\"k\": 1}}", "{\"k\": 1}"),
            ("${A:-${MUST:?not needed}}", "a"),
            ("{{.Node.Hostname}}", "{{.Node.Hostname}}"),
            ("${NONE:-http://x:80/-?}", "http://x:80/-?"),
        ] {
            assert_eq!(run(text), (Some(want.to_owned()), String::new()), "{text}");
        }
    }

    #[test]
    fn an_unset_variable_is_empty_and_noted() {
        let (out, said) = run("<$NONE> ${NONE} ${OTHER:-${DEEP}}");
        assert_eq!(out.unwrap(), "<>  ");
        assert_eq!(
            said,
            "f:1:1: the variable DEEP is not set: it counts as empty; set it, or write ${DEEP:-}\n\
             f:1:1: the variable NONE is not set: it counts as empty; set it, or write ${NONE:-}"
        );
    }

    #[test]
    fn what_cannot_be_replaced_is_explained() {
        for (text, said) in [
            ("${NONE:?set it to $A}", "the variable NONE is required: set it to a"),
            ("${EMPTY:?}", "the variable EMPTY is required: set it"),
            ("${1}", "no variable follows the dollar sign: write $$"),
            ("${A", "the variable A is not written as ${A}"),
            ("${A:-b", "${A is not closed: add a }"),
            ("${A/x/y}", "the variable A is not written as ${A}"),
            (&"${A".replace('A', "NONE:-").repeat(100), "variables are nested too deeply"),
            (&"$LONG".repeat(20), "the values of the variables are too long"),
        ] {
            let (out, found) = run(text);
            assert!(out.is_none() && found.starts_with(&format!("f:1:1: {said}")), "{text}: {found}");
        }
    }
}
