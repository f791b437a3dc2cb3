//! Fuzzes the parser and the evaluation with arbitrary text.

use crate::{Template, budget::VALUE_MAX_BYTES, tests::value};

const SECRET: &str = "hunter2";

#[test]
fn template() {
    let of_line = |line: &'static str| line.get(line.find("{{")?..line.rfind("}}")? + 2);
    let mut seeds: Vec<&str> = include_str!("tests.rs").lines().filter_map(of_line).collect();
    seeds.extend([
        "table {{.ID}}\\t{{.Name | lower}}",
        "{{index .Config .Secret}}",
        "{{printf .Secret 1 | slice .Secret}}",
    ]);
    let mut value = value();
    value["Secret"] = SECRET.into();
    shoal_fuzz::run(&seeds, 10_000, |input| {
        let text = String::from_utf8_lossy(input);
        let Ok(template) = Template::parse(&text) else { return };
        template.header("ID");
        match template.render(&value) {
            Ok(out) if template.is_table || text.contains(['{', '\\']) => assert!(out.len() <= VALUE_MAX_BYTES),
            Ok(out) => assert_eq!(out, text, "text without actions stays"),
            Err(why) => assert!(text.contains(SECRET) || !why.contains(SECRET), "an error shows a value: {why}"),
        }
    });
}
