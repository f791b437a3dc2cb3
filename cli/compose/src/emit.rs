//! Writes a tree as YAML from which both this loader and Docker's read the same tree.

use crate::tree::{Node, Value};

/// How dollar signs are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dollars {
    /// Each `$` is written as `$$`, because the variables have been replaced already.
    Doubled,
    AsTheyAre,
}

pub(crate) fn yaml(tree: &Node, dollars: Dollars) -> String {
    let mut out = String::new();
    below(tree, 0, dollars, &mut out);
    out.trim_start().to_owned()
}

/// Writes what follows a key or a dash.
fn below(node: &Node, indent: usize, dollars: Dollars, out: &mut String) {
    let line = |out: &mut String| {
        out.push('\n');
        out.push_str(&"  ".repeat(indent));
    };
    match &node.value {
        Value::Null => out.push_str(" null"),
        Value::Text { text, plain } => {
            let text = if dollars == Dollars::Doubled { text.replace('$', "$$") } else { text.clone() };
            out.push(' ');
            if !is_block(&text) {
                out.push_str(&scalar(&text, *plain));
                return;
            }
            out.push_str(if text.ends_with('\n') { "|" } else { "|-" });
            for part in text.lines() {
                if part.is_empty() {
                    out.push('\n')
                } else {
                    line(out)
                }
                out.push_str(part);
            }
        }
        Value::List(items) if items.is_empty() => out.push_str(" []"),
        Value::List(items) => {
            for item in items {
                line(out);
                out.push('-');
                below(item, indent + 1, dollars, out);
            }
        }
        Value::Map(map) if map.is_empty() => out.push_str(" {}"),
        Value::Map(map) => {
            for (index, (key, node)) in map.iter().enumerate() {
                // The first key of an item is on the line of its dash.
                if index == 0 && out.ends_with('-') {
                    out.push(' ')
                } else {
                    line(out)
                }
                out.push_str(&scalar(key, false));
                out.push(':');
                below(node, indent + 1, dollars, out);
            }
        }
    }
    if indent == 0 {
        out.push('\n');
    }
}

/// Whether the text is written as a YAML block, line by line. That suits the content of a config.
fn is_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with([' ', '\t', '\n'])
        && !text.ends_with("\n\n")
        && text.lines().all(|line| line.trim_end() == line && !line.chars().any(needs_escape))
}

/// Whether YAML needs the character escaped. It forbids most control characters, and treats some as line breaks.
fn needs_escape(c: char) -> bool {
    (c.is_control() && c != '\t') || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn scalar(text: &str, plain: bool) -> String {
    let is_simple = text.starts_with(|c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '_' | '.' | '$'))
        && text.chars().all(|c| c.is_ascii_alphanumeric() || " /_.$+-=@(),;".contains(c))
        && !text.ends_with(' ');
    let lower = text.to_ascii_lowercase();
    let is_boolean = ["true", "false", "yes", "no", "on", "off", "y", "n"].contains(&lower.as_str());
    // Some parsers read 0440 or 1e3 as a number, and 2026-01-31 as a date, so such text needs quotes.
    let is_number = text.starts_with(|c: char| c.is_ascii_digit() || c == '.');
    let keeps_meaning = if plain { text == lower || !is_boolean } else { !is_boolean && !is_number };
    if is_simple && keeps_meaning && lower != "null" {
        return text.to_owned();
    }
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            c if needs_escape(c) => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out + "\""
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Position, Source, limits::Budget, parse, tree::Map};
    use proptest::prelude::*;

    fn text() -> impl Strategy<Value = String> {
        let typical = "[a-zA-Z0-9 :#$'\"\\\\{}\\[\\],&*!|>%@`~?\n\t.=<-]{0,12}";
        const WORDS: [&str; 13] =
            ["null", "~", "yes", "True", "0440", "1e3", "80:80", "<<", "2026-01-31", "- a", "a: b", "|", "a\n\n"];
        prop_oneof![typical, any::<String>(), proptest::sample::select(&WORDS[..]).prop_map(str::to_owned)]
    }

    fn tree() -> impl Strategy<Value = Node> {
        let at = Position { file: "".into(), line: 1, column: 1 };
        let node = move |value| Node::new(value, &at);
        let leaf = text().prop_map(|text| Value::Text { text, plain: false });
        let leaf = prop_oneof![leaf, Just(Value::Null)].prop_map(node.clone());
        leaf.prop_recursive(4, 40, 5, move |inner| {
            let list = proptest::collection::vec(inner.clone(), 0..5).prop_map(Value::List);
            let map = proptest::collection::btree_map(text(), inner, 0..5).prop_map(Value::Map);
            prop_oneof![list, map].prop_map(node.clone())
        })
    }

    /// Compares two trees, and ignores whether their scalars are quoted.
    fn same(a: &Node, b: &Node) -> bool {
        match (&a.value, &b.value) {
            (Value::Null, Value::Null) => true,
            (Value::Text { text: a, .. }, Value::Text { text: b, .. }) => a == b,
            (Value::List(a), Value::List(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
            (Value::Map(a), Value::Map(b)) => {
                a.keys().eq(b.keys()) && a.values().zip(b.values()).all(|(a, b)| same(a, b))
            }
            _ => false,
        }
    }

    proptest! {
        #[test]
        fn what_is_written_reads_back(node in tree()) {
            let tree = Node { value: Value::Map(Map::from([("a".to_owned(), node.clone())])), ..node };
            let text = yaml(&tree, Dollars::AsTheyAre);
            let read = parse::documents(&Source { name: String::new(), text: text.clone() }, &mut Budget::default());
            let read = read.map_err(|wrong| TestCaseError::fail(format!("{wrong}\n{text}")))?;
            prop_assert!(same(&read[0], &tree), "{text}\n{:?}", read[0]);
        }
    }
}
