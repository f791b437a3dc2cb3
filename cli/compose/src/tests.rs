//! Tests the table of keys, and how the loader treats each key.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use crate::{
    Diagnostic, KEYS, Project, Severity, Source, Surroundings, Verdict, emit, keys,
    limits::Budget,
    load, parse,
    shape::Shape,
    tree::{Node, Value},
};

const SAMPLE: &str = include_str!("../testdata/keys.yaml");
/// The keys of the Compose Specification of July 2026, and of version 3.13. A key in a list has its list's path.
const SCHEMA: &str = include_str!("../testdata/schema.txt");

fn read(path: &str) -> io::Result<Vec<u8>> {
    let text = match path {
        "/project/keys/included.yaml" => "services: {included: {image: \"busybox:${TAG}\", volumes: [.:/here]}}",
        "/project/keys/included.env" => "TAG=1.37",
        "/project/keys/base.yaml" => "services: {base: {image: postgres}}",
        "/project/keys/raw.env" => "QUOTED='1'",
        "/project/keys/labels" => "from=file",
        _ => return Err(io::ErrorKind::NotFound.into()),
    };
    Ok(text.as_bytes().to_vec())
}

fn outcome(tree: &Node) -> Result<(Project, Vec<Diagnostic>), Vec<Diagnostic>> {
    let files = [Source { name: "keys.yaml".to_owned(), text: emit::yaml(tree, emit::Dollars::AsTheyAre) }];
    let around = Surroundings { directory: "/project".to_owned(), ..Surroundings::default() };
    load(&files, &around, &read).map(|loaded| (loaded.project, loaded.notes)).map_err(without_lines)
}

/// The errors without their lines, which change when a key above is removed.
fn without_lines(diagnostics: Vec<Diagnostic>) -> Vec<Diagnostic> {
    let is_error = |d: &Diagnostic| d.severity == Severity::Error;
    let mut diagnostics: Vec<_> = diagnostics.into_iter().filter(is_error).collect();
    diagnostics.iter_mut().for_each(|diagnostic| diagnostic.at.line = 0);
    diagnostics
}

fn sample() -> Node {
    let source = Source { name: "keys.yaml".to_owned(), text: SAMPLE.to_owned() };
    parse::documents(&source, &mut Budget::default()).unwrap().remove(0)
}

/// Removes a key wherever it is, and says in how many places that was.
fn remove(node: &mut Node, path: &[&str]) -> usize {
    let Some((first, rest)) = path.split_first() else { return 0 };
    match &mut node.value {
        Value::List(items) => items.iter_mut().map(|item| remove(item, path)).sum(),
        Value::Map(map) if rest.is_empty() => {
            let before = map.len();
            map.retain(|key, _| *first != "*" && key != first);
            before - map.len()
        }
        Value::Map(map) => {
            let below = map.iter_mut().filter(|(key, _)| *first == "*" || key == first);
            below.map(|(_, node)| remove(node, rest)).sum()
        }
        Value::Null | Value::Text { .. } => 0,
    }
}

#[test]
fn every_key_has_an_effect_or_is_reported() {
    let parts = |path: &'static str| path.split('.').collect::<Vec<_>>();
    let mut wrong = Vec::new();
    for key in KEYS {
        let mut with = sample();
        for refused in
            KEYS.iter().filter(|other| matches!(other.verdict, Verdict::Refused(_)) && other.path != key.path)
        {
            remove(&mut with, &parts(refused.path));
        }
        let mut without = with.clone();
        assert!(remove(&mut without, &parts(key.path)) > 0, "the sample lacks {}", key.path);
        let with = outcome(&with);
        let has = |diagnostics: &[Diagnostic], advice| diagnostics.iter().any(|d| d.advice == advice);
        let is_right = match (key.verdict, &with) {
            (Verdict::Refused(instead), Err(errors)) => has(errors, instead),
            (Verdict::Ignored(why) | Verdict::Differs(why), Ok((_, notes))) => has(notes, why),
            (Verdict::Silent(_), Ok(_)) => with == outcome(&without),
            (Verdict::Done, Ok((project, _))) => outcome(&without).map_or(true, |(other, _)| other != *project),
            _ => false,
        };
        if !is_right {
            wrong.push((key.path, with.map(|_| "loads").map_err(|errors| format!("{errors:?}"))));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// A file of the comparison with Docker Compose.
macro_rules! compared {
    ($file:literal) => {
        include_str!(concat!("../../../tests/testdata/compose/", $file))
    };
}

#[test]
fn every_accepted_key_is_compared_with_compose_or_excused() {
    let files = [compared!("project/compose.yaml"), compared!("project/parts/base.yaml")].map(|text| {
        let source = Source { name: "compose.yaml".to_owned(), text: text.to_owned() };
        parse::documents(&source, &mut Budget::default()).unwrap().remove(0)
    });
    let is_used = |path: &str| files.iter().any(|it| remove(&mut it.clone(), &Vec::from_iter(path.split('.'))) > 0);
    // Compose has nothing to say about Shoal's own keys.
    let accepted = KEYS.iter().filter(|it| !matches!(it.verdict, Verdict::Refused(_)) && !it.path.contains("x-shoal-"));
    let unused = BTreeSet::from_iter(accepted.map(|key| key.path).filter(|path| !is_used(path)));
    let groups = Vec::from_iter(compared!("excused.txt").split("\n\n"));
    assert!(groups.iter().all(|group| group.starts_with("# ")), "each group begins with its reason");
    let excused = BTreeSet::from_iter(groups.iter().flat_map(|it| it.lines()).filter(|line| !line.starts_with('#')));
    let wrong = Vec::from_iter(unused.symmetric_difference(&excused));
    assert!(wrong.is_empty(), "each of these must be either in the project or in excused.txt: {wrong:#?}");
}

#[test]
fn the_manual_lists_the_differences_that_the_comparison_finds() {
    let (_, section) = include_str!("../../../docs/up.md").split_once("\n## Differences from Compose\n").unwrap();
    let lines = section.lines().take_while(|line| !line.starts_with('#'));
    let listed = lines.filter_map(|line| Some(line.strip_prefix("| **")?.split_once("**")?.0));
    let found = compared!("differences.txt").lines().filter_map(|line| line.strip_prefix("== "));
    assert_eq!(Vec::from_iter(listed), Vec::from_iter(found));
}

#[test]
fn the_table_has_every_key_of_both_schemas() {
    let table: BTreeMap<&str, Shape> = KEYS.iter().map(|key| (key.path, key.shape)).collect();
    assert_eq!(table.len(), KEYS.len(), "no key is there twice");
    let is_covered = |path: &str| {
        let above = path.match_indices('.').map(|(end, _)| &path[..end]);
        // `external.name` is an old form of `name`.
        table.contains_key(path)
            || path.ends_with(".external.name")
            || above.into_iter().any(|path| matches!(table.get(path), Some(Shape::Any)))
    };
    let missing: Vec<&str> = SCHEMA.lines().filter(|path| !is_covered(path)).collect();
    assert!(missing.is_empty(), "{missing:#?}");

    let schema: BTreeSet<&str> = SCHEMA.lines().collect();
    let is_own = |path: &&str| path.ends_with('*') || path.contains(".x-shoal-");
    let own: Vec<&str> = table.keys().copied().filter(|path| !is_own(path) && !schema.contains(path)).collect();
    assert!(own.is_empty(), "no schema has these: {own:#?}");
    for path in table.keys().filter_map(|path| Some(path.rsplit_once('.')?.0)) {
        assert!(table.contains_key(path), "{path} has keys below, but no row");
    }
    assert!(keys::root().below("services").is_some());
}
