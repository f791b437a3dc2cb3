//! The list of keys in the guide comes from the table that the loader works from.

#![allow(clippy::disallowed_methods, reason = "the test reads a file")]

use shoal_compose::{KEYS, Verdict};
use std::{collections::BTreeMap, fmt::Write as _, fs};

const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/compose.md");

/// One row for all keys with the same verdict and reason.
fn rows(title: &str, of: impl Fn(Verdict) -> Option<&'static str>) -> String {
    let mut keys: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for key in KEYS {
        if let Some(why) = of(key.verdict) {
            keys.entry(why).or_default().push(key.path);
        }
    }
    let mut text = format!("\n## {title}\n\n| Key | |\n|---|---|\n");
    for (why, keys) in keys {
        let keys: Vec<String> = keys.iter().map(|key| format!("`{}`", key.replace("services.*.", ""))).collect();
        writeln!(text, "| {} | {why} |", keys.join(", ")).unwrap();
    }
    text
}

#[test]
fn the_guide_lists_the_verdict_of_every_key() {
    let mut text = "# Keys of stack files\n\n`shoal stack deploy` reads version 3 of Compose files and today's Compose \
                    Specification. A test writes this\npage from the table that the loader works from. Keys of services \
                    are without `services.*.`.\n"
        .to_owned();
    text += &rows("Refused, and what to do instead", |v| if let Verdict::Refused(why) = v { Some(why) } else { None });
    text += &rows("Works differently", |v| if let Verdict::Differs(why) = v { Some(why) } else { None });
    text += &rows("Without effect", |v| match v {
        Verdict::Ignored(why) | Verdict::Silent(why) => Some(why),
        Verdict::Done | Verdict::Differs(_) | Verdict::Refused(_) => None,
    });
    let done: Vec<&str> = KEYS.iter().filter(|key| key.verdict == Verdict::Done).map(|key| key.path).collect();
    let done: Vec<String> = done.iter().map(|key| format!("`{}`", key.replace("services.*.", ""))).collect();
    write!(text, "\n## Works as in Docker\n\n{}\n", done.join(", ")).unwrap();
    if std::env::var_os("SHOAL_WRITE_GUIDE").is_some() {
        fs::write(GUIDE, &text).unwrap();
    }
    assert!(fs::read_to_string(GUIDE).unwrap() == text, "run this test with SHOAL_WRITE_GUIDE=1");
}
