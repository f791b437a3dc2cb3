//! Fuzzes the loader with arbitrary text as a stack file, and as a file of variables.

use crate::{
    Severity, Source, Surroundings,
    diagnostic::Report,
    dotenv::{self, Format},
    interpolate::Variables,
    limits::Budget,
    load, merge,
};

const STACKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/stacks");
const VARIABLES: &str =
    "# note\nexport A=1\nB = two # note\nC='$A \\' x'\nD=\"$A\\n\\$\nb\"\nE: ${N:-${A:+x}}${A?y}\nF\n";

fn source(name: &str, text: &str) -> Source {
    Source { name: name.to_owned(), text: text.to_owned() }
}

fn environment() -> Variables {
    [("HOME", "/root"), ("EMPTY", ""), ("DOMAIN", "a$b")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

/// An input has up to three parts, separated by NUL: the stack file, the content of every other YAML file, and the
/// content of every remaining file.
#[test]
fn compose() {
    let mut seeds = shoal_fuzz::files(STACKS);
    // Skip this seed, because expanding its ports takes seconds.
    seeds.retain(|seed| !seed.starts_with(b"# Each port counts"));
    seeds.push(include_bytes!("../testdata/keys.yaml").to_vec());
    for seed in &mut seeds {
        seed.extend(b"\0services: {base: {image: a, dns: [1.1.1.1]}}\0A=1\nB=\"$A\"\nC");
    }
    shoal_fuzz::run(&seeds, 1_000, |input| {
        let text = String::from_utf8_lossy(input);
        let mut parts = text.split('\0');
        let [stack, yaml, variables] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let read = |path: &str| Ok(if path.ends_with("ml") { yaml } else { variables }.into());
        let env_files = vec![source(".env", variables)];
        let around = Surroundings {
            directory: "/app".to_owned(),
            environment: environment(),
            env_files,
            ..Surroundings::default()
        };
        let files = [source("stack.yaml", stack)];
        let loaded = match load(&files, &around, &read) {
            Ok(loaded) => loaded,
            Err(all) => return assert!(all.iter().any(|d| d.severity == Severity::Error), "no error says why"),
        };
        let _ = merge(&files, &around, &read);
        let written = loaded.to_yaml();
        match load(&[source("written.yaml", &written)], &Surroundings::default(), &read) {
            Ok(again) => assert_eq!(again.project, loaded.project, "{written}"),
            // The long forms have more values than the short ones, so they may exceed a limit.
            Err(all) if all.iter().any(|d| d.problem.starts_with("the file")) => {}
            Err(all) => panic!("{written}\n{all:#?}"),
        }
        let _ = loaded.project.in_stack("app");
    });
}

#[test]
fn dotenv() {
    let mut seeds = shoal_fuzz::files(format!("{STACKS}/files"));
    seeds.push(VARIABLES.into());
    let values = |text: &str, format| -> Vec<String> {
        let (mut budget, mut report) = (Budget::default(), Report::default());
        let entries = dotenv::entries(&source(".env", text), format, &environment(), &mut budget, &mut report);
        assert!(entries.iter().all(|entry| !entry.name.is_empty() && entry.at.line <= text.lines().count()));
        entries.into_iter().filter_map(|entry| entry.value).collect()
    };
    shoal_fuzz::run(&seeds, 5_000, |input| {
        let text = String::from_utf8_lossy(input);
        values(&text, Format::Compose);
        assert!(values(&text, Format::Raw).iter().all(|value| text.contains(value)), "a raw value has changed");
        let escapes = [('\\', "\\\\"), ('"', "\\\""), ('$', "\\$"), ('\r', "\\r")];
        let quoted = escapes.iter().fold(text.to_string(), |text, (c, escaped)| text.replace(*c, escaped));
        assert_eq!(values(&format!("A=\"{quoted}\""), Format::Compose), [text], "quotation marks keep any text");
    });
}
