//! How `command` and `entrypoint` are split, judged by Docker Compose.
//!
//! `testdata/commands.txt` has Compose's words for the first generated lines. If `SHOAL_COMPOSE` names the program
//! `docker-compose`, the test asks it about all lines and writes the file again. `tests/scripts/compose-answers.sh` does that.

#![allow(clippy::disallowed_methods, reason = "the test reads files and runs Compose")]

use shoal_compose::{Dialect, Loaded, Source, Surroundings, load};
use std::{
    collections::BTreeMap,
    env,
    ffi::OsStr,
    fs,
    io::{self, Write as _},
    process::{Command, Stdio},
};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/commands.txt");
const RECORDED_LINES: usize = 400;
const ASKED_LINES: usize = 20_000;
/// The services in one file. Compose's time grows faster than their number.
const BATCH_LINES: usize = 1_000;
const UP: Dialect = Dialect::Up { name: None };

/// The words of each service that is not refused, by its key.
type Words = BTreeMap<String, Vec<String>>;

fn loaded(texts: &[&str], dialect: Dialect) -> Option<Loaded> {
    let around = Surroundings { directory: "/shop".to_owned(), dialect, ..Default::default() };
    let files = Vec::from_iter(texts.iter().map(|text| Source { name: "f".to_owned(), text: (*text).to_owned() }));
    load(&files, &around, &|_| Err(io::ErrorKind::NotFound.into())).ok()
}

fn app(keys: &str, dialect: Dialect) -> Loaded {
    loaded(&[&format!("services: {{app: {{image: i, {keys}}}}}")], dialect).unwrap()
}

fn notes(loaded: &Loaded) -> Vec<&str> {
    loaded.notes.iter().map(|note| note.problem.as_str()).collect()
}

/// Lines with their services' keys. The generator is spelled out, so that no upgrade of a crate changes the recorded lines.
fn lines(count: usize) -> Vec<(String, String)> {
    const PIECES: [&str; 42] = [
        " ", " ", " ", " ", "\t", "\n", "\r", "a", "t", "n", "é", "2", "10", "1.5", "true", "no", "null", "~", "-",
        "#", "'", "\"", "''", "'a b'", "\"a b\"", "\\", "\\", "\\\\", "$", "$(", "$(a b)", "(", ")", "`", "`a b`", ";",
        "&&", "|", "<", ">", "2>", ": ",
    ];
    let mut state = 1_u64;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(state >> 33).unwrap() % limit
    };
    let mut line = || String::from_iter((0..=below(9)).map(|_| PIECES[below(PIECES.len())]));
    (0..count).map(|index| (format!("s{index}"), line())).collect()
}

fn file<'a>(lines: impl IntoIterator<Item = &'a (String, String)>) -> String {
    let service =
        |(key, line): &(String, String)| format!("  {key}: {{image: i, command: {:?}}}\n", line.replace('$', "$$"));
    format!("services:\n{}", String::from_iter(lines.into_iter().map(service)))
}

fn words(loaded: &Loaded) -> Words {
    loaded.project.services.iter().map(|(key, it)| (key.clone(), it.command.clone().unwrap_or_default())).collect()
}

/// A line of which Shoal says that Compose refuses it counts as refused.
fn of_shoal(lines: &[(String, String)]) -> Words {
    let each = lines.iter().filter_map(|line| loaded(&[&file([line])], UP));
    each.filter(|it| !notes(it).concat().contains("Compose refuses")).flat_map(|it| words(&it)).collect()
}

/// Runs `docker-compose config`. Its output has only lists, which Shoal does not split.
fn config(program: &OsStr, file: &str) -> Result<Words, String> {
    let mut command = Command::new(program);
    command.args(["-p", "shop", "-f", "-", "config"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(file.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(words(&loaded(&[&out], UP).unwrap())) } else { Err(err) }
}

fn of_compose(program: &OsStr, lines: &[(String, String)]) -> Words {
    // One error names all services that Compose refuses.
    let refused = config(program, &file(lines)).unwrap_err();
    let accepted = file(lines.iter().filter(|(key, _)| !refused.contains(&format!("services[{key}]"))));
    let ours = loaded(&[&accepted], UP).unwrap();
    assert_eq!(config(program, &ours.to_compose_yaml()).unwrap(), words(&ours), "Compose reads Shoal's output");
    config(program, &accepted).unwrap()
}

fn table(lines: &[(String, String)], words: &Words) -> String {
    let shown = |key| words.get(key).map_or("refused".to_owned(), |words| format!("{words:?}"));
    lines.iter().map(|(key, line)| format!("{line:?} {}\n", shown(key))).collect()
}

fn assert_same(ours: &str, composes: &str) {
    let wrong = Vec::from_iter(ours.lines().zip(composes.lines()).filter(|(ours, composes)| ours != composes));
    assert!(ours == composes, "Shoal's words, and then Compose's: {wrong:#?}");
}

#[test]
fn up_splits_generated_lines_as_compose_does() {
    let lines = lines(ASKED_LINES);
    let recorded = &lines[..RECORDED_LINES];
    if let Some(program) = env::var_os("SHOAL_COMPOSE") {
        let all = Words::from_iter(lines.chunks(BATCH_LINES).flat_map(|batch| of_compose(&program, batch)));
        fs::write(RECORDED, table(recorded, &all)).unwrap();
        assert_same(&table(&lines, &of_shoal(&lines)), &table(&lines, &all));
    }
    assert_same(&table(recorded, &of_shoal(recorded)), &fs::read_to_string(RECORDED).unwrap());
}

#[test]
fn up_says_what_it_drops_and_a_stack_drops_nothing() {
    for (line, dialect, expected, said) in [
        ("sleep 9 && echo done", UP, &["sleep", "9"][..], &[r#"`command` ends before "&& echo done""#][..]),
        ("serve 2>&1", UP, &["serve"], &[r#"`command` ends before "2>&1""#]),
        (r#"grep "a\.b""#, UP, &["grep", "a.b"], &[]),
        ("", UP, &[], &[]),
        ("echo (a)", UP, &["echo", "(a)"], &["Compose refuses the parentheses or backticks of this `command`"]),
        ("sleep 9 && echo done", Dialect::Swarm, &["sleep", "9", "&&", "echo", "done"], &[]),
    ] {
        let loaded = app(&format!("command: '{line}'"), dialect);
        assert_eq!(loaded.project.services["app"].command.as_deref().unwrap(), expected, "{line}");
        assert_eq!(notes(&loaded), said, "{line}");
    }
}

#[test]
fn an_overridden_command_leaves_no_note() {
    let loaded =
        loaded(&["services: {app: {image: i, command: a && b}}", "services: {app: {command: [c]}}"], UP).unwrap();
    assert_eq!(notes(&loaded), [""; 0]);
}

#[test]
fn config_prints_no_word_as_a_number_or_a_boolean() {
    let keys = "command: sleep 9, entrypoint: [nice, 5], healthcheck: {test: 'true'}";
    for output in [app(keys, UP).to_compose_yaml(), app(keys, Dialect::Swarm).to_yaml()] {
        assert!([r#"- "9""#, r#"- "5""#, r#"- "true""#].iter().all(|word| output.contains(word)), "{output}");
    }
}
