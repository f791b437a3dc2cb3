//! Files with variables: `.env`, `--env-file`, `env_file` and `label_file`.

use std::sync::Arc;

use crate::{
    Position, Source,
    diagnostic::Report,
    interpolate::{Variables, expand},
    limits::Budget,
    tree::Size,
};

/// How values are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Format {
    /// As in Docker Compose: quotes and comments are removed, and variables are replaced.
    Compose,
    /// Values stay as they are. This is how `docker stack deploy` reads `env_file`.
    Raw,
}

/// One variable of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) name: String,
    /// `None` if the line has only a name. The value then comes from the environment.
    pub(crate) value: Option<String>,
    pub(crate) at: Position,
    /// Whether the value would differ in the other [`Format`].
    pub(crate) depends_on_format: bool,
}

pub(crate) fn entries(
    source: &Source,
    format: Format,
    environment: &Variables,
    budget: &mut Budget,
    report: &mut Report,
) -> Vec<Entry> {
    let file: Arc<str> = source.name.as_str().into();
    let mut known = environment.clone();
    let mut entries = Vec::new();
    let mut lines = source.text.lines().enumerate();
    while let Some((index, line)) = lines.next() {
        let statement = line.trim_start();
        if statement.is_empty() || statement.starts_with('#') {
            continue;
        }
        let at = Position { file: file.clone(), line: index + 1, column: line.len() - statement.len() + 1 };
        if let Err(excess) = budget.spend(Size { values: 1, ..Size::default() }, &at) {
            report.add(excess);
            break;
        }
        let statement = statement.strip_prefix("export ").map_or(statement, str::trim_start);
        // A colon has two meanings: Compose accepts `NAME: value`, and .NET names its settings `Section:Key=value`.
        let has_colons =
            statement.split_once('=').is_some_and(|(name, _)| !name.trim_end().contains(char::is_whitespace));
        let separators: &[char] = if format == Format::Raw || has_colons { &['='] } else { &['=', ':'] };
        let (name, raw) = match statement.split_once(separators) {
            Some((name, raw)) => (name.trim_end(), Some(raw)),
            None => (statement.trim_end(), None),
        };
        if name.is_empty() || name.contains(char::is_whitespace) {
            report.error(
                &at,
                "this line names no variable",
                "expected NAME=VALUE, or NAME to take it from the environment",
            );
            continue;
        }
        let value = match raw {
            None => None,
            Some(raw) if format == Format::Raw => Some(raw.to_owned()),
            Some(raw) => {
                let Some((text, expands)) = unquoted(raw, &mut lines) else {
                    report.error(&at, format!("the value of {name} has no closing quotation mark"), "add it");
                    break;
                };
                let expanded = if expands { expand(&text, &known, &at, budget, report) } else { Some(text) };
                Some(expanded.unwrap_or_default())
            }
        };
        if let Some(value) = &value
            && !environment.contains_key(name)
        {
            known.insert(name.to_owned(), value.clone());
        }
        let depends_on_format = value.as_deref().map(str::trim) != raw.map(str::trim);
        entries.push(Entry { name: name.to_owned(), value, at, depends_on_format });
    }
    entries
}

/// Returns the value without quotes and comments, and whether it may contain variables. A quoted value may continue on
/// the next lines. Returns `None` if the closing quote is missing.
fn unquoted<'a>(raw: &str, lines: &mut impl Iterator<Item = (usize, &'a str)>) -> Option<(String, bool)> {
    let first = raw.trim_start();
    let Some(quote) = first.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        let end = raw.find(" #").unwrap_or(raw.len());
        return Some((raw[..end].trim().to_owned(), true));
    };
    let mut out = String::new();
    let (mut line, mut written) = (first[1..].to_owned(), first.to_owned());
    loop {
        let mut chars = line.chars();
        while let Some(c) = chars.next() {
            match c {
                _ if c == quote => {
                    let rest = chars.as_str().trim_start();
                    // Text after the closing quote, as in `"-a" "-b"`, keeps the value as written, like in Swarm.
                    let is_whole = rest.is_empty() || rest.starts_with('#');
                    return Some(if is_whole { (out, quote == '"') } else { (written, false) });
                }
                '\\' => match (quote, chars.next()) {
                    (_, Some(next)) if next == quote => out.push(next),
                    ('"', Some('n')) => out.push('\n'),
                    ('"', Some('r')) => out.push('\r'),
                    ('"', Some('t')) => out.push('\t'),
                    ('"', Some('\\')) => out.push('\\'),
                    // Variables are replaced later, and `$$` becomes a dollar sign then.
                    ('"', Some('$')) => out.push_str("$$"),
                    (_, next) => {
                        out.push('\\');
                        out.extend(next);
                    }
                },
                _ => out.push(c),
            }
        }
        out.push('\n');
        lines.next()?.1.clone_into(&mut line);
        written.extend(["\n", &line]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, format: Format) -> (Vec<(String, Option<String>)>, String) {
        let environment = [("HOME".to_owned(), "/root".to_owned())].into();
        let source = Source { name: ".env".to_owned(), text: text.to_owned() };
        let mut report = Report::default();
        let entries = entries(&source, format, &environment, &mut Budget::default(), &mut report);
        let said: Vec<_> = report.finish().iter().map(ToString::to_string).collect();
        (entries.into_iter().map(|entry| (entry.name, entry.value)).collect(), said.join("\n"))
    }

    #[test]
    fn values_are_read_as_compose_reads_them() {
        let text = "# comment\n\nexport A=1\nB = two words # comment\nC='$A # \\n'\nD=\"$A\\n\\$A \\\"q\\\"\"\nE: yaml\n\
                    F=\"first\nsecond\"\nG=${A}-$HOME\nH\nI=\nJ=a#b\n";
        let (found, said) = read(text, Format::Compose);
        let want = [
            ("A", Some("1")),
            ("B", Some("two words")),
            ("C", Some("$A # \\n")),
            ("D", Some("1\n$A \"q\"")),
            ("E", Some("yaml")),
            ("F", Some("first\nsecond")),
            ("G", Some("1-/root")),
            ("H", None),
            ("I", Some("")),
            ("J", Some("a#b")),
        ];
        let want: Vec<_> = want.into_iter().map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).collect();
        assert_eq!((found, said), (want, String::new()));
    }

    #[test]
    fn no_part_of_a_value_is_lost() {
        for (line, name, value) in [
            ("COLOR=#00ff00", "COLOR", "#00ff00"),
            ("EMPTY= # a comment", "EMPTY", ""),
            ("Logging:Level=Debug", "Logging:Level", "Debug"),
            ("URL: http://a/?b=c", "URL", "http://a/?b=c"),
            (r#"OPTS="-a" "-b""#, "OPTS", r#""-a" "-b""#),
            (r#"TITLE="Shop" # a comment"#, "TITLE", "Shop"),
            ("PASSWORD=pa$!word$", "PASSWORD", "pa$!word$"),
        ] {
            assert_eq!(read(line, Format::Compose), (vec![(name.to_owned(), Some(value.to_owned()))], String::new()));
        }
    }

    #[test]
    fn raw_values_stay_as_they_are() {
        let (found, _) = read("A=\"$B\" # c\nB:C=d\n", Format::Raw);
        let want = [("A", "\"$B\" # c"), ("B:C", "d")].map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        assert_eq!(found, want);
    }

    #[test]
    fn mistakes_name_their_line() {
        let (_, said) = read("A=1\n two words\nB='open\nC=1\n", Format::Compose);
        assert_eq!(
            said,
            ".env:2:2: this line names no variable: expected NAME=VALUE, or NAME to take it from the environment\n\
             .env:3:1: the value of B has no closing quotation mark: add it"
        );
    }
}
