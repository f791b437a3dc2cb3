//! Shoal keeps scalars as the user has typed them. This module adds a note where Docker would read another value.

use crate::{
    diagnostic::Report,
    shape::{Rule, Shape},
    tree::{Node, Value},
};

pub(crate) fn note(rule: &Rule, node: &Node, is_up: bool, report: &mut Report) {
    match (rule.shape, &node.value) {
        (Shape::Pairs, Value::Map(map)) => {
            for node in map.values() {
                if let Value::Text { text, plain: true } = &node.value
                    && let Some(number) = as_number(text).filter(|number| number != text)
                {
                    let advice = format!(
                        "Docker reads a number, and gives {number}; with quotation marks, both Shoal and Docker keep it as typed"
                    );
                    report.note(&node.at, format!("{text} stays as it is typed"), advice);
                }
            }
        }
        (Shape::Command, Value::Text { text, .. }) if !is_up && has_kept_backslash(text) => {
            let advice = "Docker removes it; write the command as a list, which is the same in both";
            report.note(&node.at, "a backslash in double quotation marks stays, as in a shell", advice);
        }
        _ => {}
    }
}

/// What Go prints for a plain scalar that YAML 1.1 takes for a number.
fn as_number(text: &str) -> Option<String> {
    let digits = text.starts_with(|c: char| c.is_ascii_digit()).then(|| text.replace('_', ""))?;
    let radix = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let whole = radix.iter().find_map(|(prefix, radix)| u64::from_str_radix(digits.strip_prefix(prefix)?, *radix).ok());
    whole.map(|n| n.to_string()).or_else(|| digits.parse::<f64>().ok().filter(|n| *n < 1e21).map(|n| n.to_string()))
}

fn has_kept_backslash(line: &str) -> bool {
    let (mut quote, mut chars) = (None, line.chars());
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), _) if c == open => quote = None,
            (None | Some('"'), '\\') => {
                let is_escape = matches!(chars.next(), Some('"' | '\\' | '$' | '`' | '\n'));
                if quote.is_some() && !is_escape {
                    return true;
                }
            }
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_yaml_does() {
        for (typed, docker) in
            [("3.10", "3.1"), ("022", "18"), ("0x10", "16"), ("1_000", "1000"), ("80", "80"), ("0", "0")]
        {
            assert_eq!(as_number(typed).as_deref(), Some(docker));
        }
        assert_eq!(["1.2.3", "inf", "10s", ""].map(as_number), [const { None }; 4]);
    }

    #[test]
    fn only_a_backslash_that_escapes_nothing_in_double_quotes_differs() {
        assert!(has_kept_backslash(r#"grep "a\.b""#));
        assert!(![r#"grep 'a\.b' "c\"d""#, r"a\ b"].into_iter().any(has_kept_backslash));
    }
}
