//! Parses YAML into trees. It resolves anchors and `<<`, and enforces the limits.

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, StrInput};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use crate::{
    Diagnostic, Position, Source,
    diagnostic::error,
    indent,
    limits::{Budget, MAX_DEPTH},
    tree::{Map, Node, Size, Tag, Value},
};

/// The documents of a file. Most files have one.
pub(crate) fn documents(source: &Source, budget: &mut Budget) -> Result<Vec<Node>, Diagnostic> {
    let file: Arc<str> = source.name.as_str().into();
    let text = indent::mended(&source.text);
    let mut reader =
        Reader { file, text: &text, events: Parser::new_from_str(&text), anchors: BTreeMap::new(), budget };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd | Event::Nothing, _) => {}
            (event, at) => documents.push(reader.node(event, at, 1)?),
        }
    }
}

struct Reader<'a> {
    file: Arc<str>,
    text: &'a str,
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
    budget: &'a mut Budget,
}

type YamlTag<'a> = Option<Cow<'a, saphyr_parser::Tag>>;

impl<'a> Reader<'a> {
    fn at(&self, mark: Marker) -> Position {
        Position { file: self.file.clone(), line: mark.line(), column: mark.col() + 1 }
    }

    fn next(&mut self) -> Result<(Event<'a>, Position), Diagnostic> {
        match self.events.next_event() {
            Some(Ok((event, span))) => Ok((event, self.at(span.start))),
            Some(Err(wrong)) if wrong.info().ends_with("unknown anchor") => {
                let mark = *wrong.marker();
                let line = self.text.lines().nth(mark.line().saturating_sub(1)).unwrap_or_default();
                let is_name = |letter: &char| !letter.is_whitespace() && !",[]{}".contains(*letter);
                let name: String = line.chars().skip(mark.col() + 1).take_while(is_name).collect();
                let advice = format!("define it with `&{name}` further up in this file");
                Err(error(&self.at(mark), format!("there is no anchor `{name}`"), advice))
            }
            Some(Err(wrong)) => {
                Err(error(&self.at(*wrong.marker()), "this is not YAML", wrong.info().trim_start_matches("while ")))
            }
            None => Ok((Event::StreamEnd, self.at(Marker::new(0, 1, 0)))),
        }
    }

    fn node(&mut self, event: Event<'a>, at: Position, depth: usize) -> Result<Node, Diagnostic> {
        let (value, anchor, tag) = match event {
            Event::Alias(anchor) => return self.alias(anchor, at, depth),
            Event::Scalar(text, style, anchor, tag) => (scalar(text.into_owned(), style, &tag), anchor, tag),
            Event::SequenceStart(anchor, tag) => {
                self.check_depth(depth, &at)?;
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd, _) => break,
                        (event, at) => items.push(self.node(event, at, depth + 1)?),
                    }
                }
                (Value::List(items), anchor, tag)
            }
            Event::MappingStart(anchor, tag) => {
                self.check_depth(depth, &at)?;
                (Value::Map(self.map(depth)?), anchor, tag)
            }
            _ => return Err(error(&at, "this is not YAML", "a value is missing")),
        };
        let text_bytes = if let Value::Text { text, .. } = &value { text.len() } else { 0 };
        self.budget.spend(Size { values: 1, text_bytes, depth: 1 }, &at)?;
        let node = Node { value, tag: self.tag(tag, &at)?, at };
        if anchor != 0 {
            let copy = self.budget.copy(&node, &node.at)?;
            self.anchors.insert(anchor, copy);
        }
        Ok(node)
    }

    fn check_depth(&self, depth: usize, at: &Position) -> Result<(), Diagnostic> {
        if depth <= MAX_DEPTH {
            return Ok(());
        }
        Err(error(at, "this is nested too deeply", format!("at most {MAX_DEPTH} levels are read")))
    }

    fn alias(&mut self, anchor: usize, at: Position, depth: usize) -> Result<Node, Diagnostic> {
        let Some(node) = self.anchors.get(&anchor) else {
            return Err(error(&at, "this alias is inside of the value that it names", "a value cannot contain itself"));
        };
        self.check_depth(depth + node.size().depth - 1, &at)?;
        Ok(Node { at: at.clone(), ..self.budget.copy(node, &at)? })
    }

    fn map(&mut self, depth: usize) -> Result<Map, Diagnostic> {
        let mut map = Map::new();
        let mut merged = Vec::new();
        loop {
            let (key, plain, at) = match self.next()? {
                (Event::MappingEnd, _) => break,
                (Event::Scalar(key, style, ..), at) => (key.into_owned(), style == ScalarStyle::Plain, at),
                (_, at) => return Err(error(&at, "this key is not text", "write it as `KEY: value`")),
            };
            self.budget.text(key.len(), &at)?;
            let (event, value_at) = self.next()?;
            let mut node = self.node(event, value_at, depth + 1)?;
            node.at = at;
            if key == "<<" && plain {
                merged.push(node);
            } else if let Some(earlier) = map.get(&key) {
                let advice = format!("line {} has it too; remove one of them", earlier.at.line);
                return Err(error(&node.at, format!("`{key}` is there twice"), advice));
            } else {
                map.insert(key, node);
            }
        }
        for node in merged {
            merge(&mut map, node)?;
        }
        Ok(map)
    }

    fn tag(&self, tag: YamlTag<'a>, at: &Position) -> Result<Option<Tag>, Diagnostic> {
        match tag {
            Some(tag) if tag.handle == "!" && tag.suffix == "reset" => Ok(Some(Tag::Reset)),
            Some(tag) if tag.handle == "!" && tag.suffix == "override" => Ok(Some(Tag::Override)),
            Some(tag) if !tag.is_yaml_core_schema() => {
                Err(error(at, format!("the tag {tag} has no meaning"), "expected !reset or !override"))
            }
            Some(_) | None => Ok(None),
        }
    }
}

/// Applies `<<` (<https://yaml.org/type/merge.html>): adds the keys of other maps, unless the map has them already.
fn merge(map: &mut Map, node: Node) -> Result<(), Diagnostic> {
    match node.value {
        Value::Null => Ok(()),
        Value::Map(other) => {
            for (key, value) in other {
                map.entry(key).or_insert(value);
            }
            Ok(())
        }
        Value::List(nodes) => nodes.into_iter().try_for_each(|node| merge(map, node)),
        Value::Text { .. } => Err(error(&node.at, "`<<` merges text", "expected an alias of a map, such as *common")),
    }
}

fn scalar(text: String, style: ScalarStyle, tag: &YamlTag<'_>) -> Value {
    let plain = style == ScalarStyle::Plain && !tag.as_ref().is_some_and(|t| t.is_yaml_core_schema());
    match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" if plain => Value::Null,
        // Docker passes booleans to programs in lower case, however the file spells them.
        "True" | "TRUE" | "False" | "FALSE" if plain => Value::Text { text: text.to_lowercase(), plain },
        _ => Value::Text { text, plain },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Node, String> {
        let source = Source { name: "f".to_owned(), text: text.to_owned() };
        documents(&source, &mut Budget::default())
            .map(|mut documents| documents.remove(0))
            .map_err(|wrong| wrong.to_string())
    }

    #[test]
    fn scalars_stay_what_the_user_wrote() {
        let node = parse("{a: 80:80, b: 0440, c: 3.10, d: no, e: 1e3, f: TRUE, g: '', h: ~}").unwrap();
        let texts: Vec<_> = node.as_map().unwrap().values().map(|node| node.as_text().unwrap_or("-")).collect();
        assert_eq!(texts, ["80:80", "0440", "3.10", "no", "1e3", "true", "", "-"]);
    }

    #[test]
    fn brackets_and_quotes_may_go_on_in_any_column() {
        let text = "a:\n  b: [\n    1,\n2,\n  ]\n  c: \"x \\\" \ny\"\n  d: 'it''s\n so'\n  e: {\nf: 3 }\n";
        let node = parse(text).unwrap();
        let get = |path| node.get(path).and_then(Node::as_text).unwrap();
        assert_eq!(["a.c", "a.d", "a.e.f"].map(get), ["x \" y", "it's so", "3"]);
        assert!(matches!(&node.get("a.b").unwrap().value, Value::List(items) if items.len() == 2));
        assert!(parse("a:\n  b: [1,\n  c: 2\nd: 3\n").unwrap_err().starts_with("f:3:3: this is not YAML"));
    }

    #[test]
    fn merge_keys_add_what_the_map_lacks() {
        let text = "a: &a {x: 1, y: 1}\nb: &b {y: 2, z: 2}\nc: {<<: [*a, *b], x: 0}\nd:\n  <<: *a\n  <<: *b\n";
        let node = parse(text).unwrap();
        let get = |path| node.get(path).and_then(Node::as_text).unwrap_or("-").to_owned();
        assert_eq!(["c.x", "c.y", "c.z", "d.x", "d.y", "d.z"].map(get), ["0", "1", "2", "1", "1", "2"]);
        assert_eq!(node.get("c.y").unwrap().at.line, 1, "it is where the anchor is");
    }

    #[test]
    fn what_is_not_accepted_names_its_line() {
        for (text, said) in [
            ("a: 1\nb: 2\na: 3\n", "f:3:1: `a` is there twice: line 1 has it too; remove one of them"),
            (
                "a:\n  b: *nowhere\n",
                "f:2:6: there is no anchor `nowhere`: define it with `&nowhere` further up in this file",
            ),
            ("a: &a [1, *a]", "f:1:11: this alias is inside of the value that it names"),
            ("a: !secret b", "f:1:4: the tag !secret has no meaning: expected !reset or !override"),
            ("<<: text", "f:1:1: `<<` merges text"),
            ("{a: 1}: b", "f:1:1: this key is not text"),
            ("a: [1, 2", "f:2:1: this is not YAML"),
        ] {
            let found = parse(text).unwrap_err();
            assert!(found.starts_with(said), "{text:?}: {found}");
        }
    }

    #[test]
    fn a_document_that_expands_is_refused() {
        let nine = |name: char, of: char| format!("{name}: &{name} [{}]\n", vec![format!("*{of}"); 9].join(","));
        let laughs = "abcdefghi".chars().zip("bcdefghij".chars());
        let bomb = laughs.fold("a: &a [lol,lol,lol]\n".to_owned(), |text, (of, name)| text + &nine(name, of));
        assert!(parse(&bomb).unwrap_err().contains("more than 250000 values"));

        let long = format!("a: &a {}\nb: [{}]", "x".repeat(500_000), vec!["*a"; 50].join(","));
        assert!(parse(&long).unwrap_err().contains("more than 16 MiB of text"));

        let deep = |name, inner| format!("{name}: &{name} {}{inner}{}\n", "[".repeat(40), "]".repeat(40));
        assert!(parse(&format!("{}{}", "[".repeat(100), "]".repeat(100))).unwrap_err().contains("nested too deeply"));
        assert!(parse(&(deep("a", "") + &deep("b", "*a"))).unwrap_err().contains("nested too deeply"));
    }
}
