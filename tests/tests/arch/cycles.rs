//! Sibling modules do not import each other in a cycle, so each crate can be read from the bottom up.
//!
//! A module counts together with all modules inside it. It may use what its parent defines. What the parent only imports or
//! re-exports counts for the module that defines it.

use std::collections::{BTreeMap, BTreeSet};

use super::{assert_none, metadata, sources};

/// The segments of a path. That of a crate's root module is empty.
type Path<'a> = Vec<&'a str>;

#[derive(Default)]
struct Module<'a> {
    /// The paths in its `use` declarations.
    imports: Vec<Path<'a>>,
    /// The paths in the rest of its code.
    mentions: Vec<Path<'a>>,
    /// The names of its children that only tests compile.
    test_modules: Vec<&'a str>,
}

impl<'a> Module<'a> {
    fn parse(code: &'a str) -> Self {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let tokens = code
            .split_inclusive(|c| !is_word(c))
            .flat_map(|piece| <[&str; 2]>::from(piece.split_at(piece.trim_end_matches(|c| !is_word(c)).len())));
        let tokens: Vec<&str> = tokens.filter(|token| !token.trim().is_empty()).collect();
        let (mut module, mut rest) = (Self::default(), &tokens[..]);
        loop {
            rest = match rest {
                ["cfg", "(", "test", ")", "]", "mod", name, ";", rest @ ..] => {
                    module.test_modules.push(*name);
                    rest
                }
                ["use", tree @ ..] => read_paths(tree, Vec::new(), &mut module.imports),
                ["crate" | "super", ":", ":", ..] => read_paths(rest, Vec::new(), &mut module.mentions),
                [_, rest @ ..] => rest,
                [] => return module,
            };
        }
    }
}

/// Reads one path, or a tree of them such as `a::{b, c::d}`. Returns the tokens that follow it.
fn read_paths<'a, 't>(tokens: &'t [&'a str], mut path: Path<'a>, found: &mut Vec<Path<'a>>) -> &'t [&'a str] {
    match tokens {
        ["{" | ",", "}", rest @ ..] | ["}", rest @ ..] => rest,
        ["{" | ",", rest @ ..] => read_paths(read_paths(rest, path.clone(), found), path, found),
        [segment, ":", ":", rest @ ..] => read_paths(rest, [path, vec![*segment]].concat(), found),
        [last, "as", _, rest @ ..] | [last, rest @ ..] => {
            path.extend((*last != "self").then_some(*last));
            found.push(path);
            rest
        }
        [] => tokens,
    }
}

/// The module that defines what `path` names in the module `at`. For a path of another crate, it is the importing module.
fn resolve<'a>(modules: &BTreeMap<Path<'a>, Module<'a>>, mut at: Path<'a>, path: &[&'a str]) -> Path<'a> {
    for (nth, &segment) in path.iter().enumerate() {
        let child = [&at[..], &[segment]].concat();
        match segment {
            "crate" => at.clear(),
            "super" => _ = at.pop(),
            "self" => {}
            _ if modules.contains_key(&child) => at = child,
            _ if nth == 0 => break,
            _ => {
                let mut imports = modules.get(&at).into_iter().flat_map(|module| &module.imports);
                let Some(import) = imports.find(|import| import.last() == Some(&segment)) else { break };
                return resolve(modules, at, &[&import[..], &path[nth + 1..]].concat());
            }
        }
    }
    at
}

/// Describes each import that is part of a cycle. `files` has the code of a crate, by the paths of its files below `src`.
fn cycles(files: &BTreeMap<String, String>) -> Vec<String> {
    let mut modules = BTreeMap::new();
    for (file, code) in files {
        let segments = file.trim_end_matches(".rs").split('/');
        modules.insert(segments.filter(|it| !["mod", "lib"].contains(it)).collect::<Path>(), Module::parse(code));
    }
    let of_tests =
        modules.iter().flat_map(|(at, module)| module.test_modules.iter().map(|name| [&at[..], &[*name]].concat()));
    let of_tests: Vec<Path> = of_tests.collect();
    modules.retain(|path, _| !of_tests.iter().any(|test| path.starts_with(test)));
    let mut edges: BTreeMap<(String, String), BTreeSet<String>> = BTreeMap::new();
    for (from, module) in &modules {
        for path in module.imports.iter().chain(&module.mentions) {
            let to = resolve(&modules, from.clone(), path);
            if let Some(fork) = from.iter().zip(&to).position(|(a, b)| a != b) {
                let siblings = (from[..=fork].join("::"), to[..=fork].join("::"));
                edges.entry(siblings).or_default().insert(format!("{} uses {}", from.join("::"), path.join("::")));
            }
        }
    }
    let reaches = |start: &String, goal: &String| {
        let (mut visited, mut todo) = (BTreeSet::new(), vec![start]);
        while let Some(at) = todo.pop() {
            todo.extend(edges.keys().filter(|(from, to)| from == at && visited.insert(to)).map(|(_, to)| to));
        }
        visited.contains(goal)
    };
    let in_cycles = edges.iter().filter(|((from, to), _)| reaches(to, from));
    in_cycles.map(|((from, to), uses)| format!("{from} -> {to}: {}", Vec::from_iter(uses.clone()).join(", "))).collect()
}

#[test]
fn sibling_modules_import_each_other_in_no_cycle() {
    let metadata = metadata();
    let mut wrong = Vec::new();
    for package in metadata.workspace_packages() {
        let src = package.manifest_path.with_file_name("src");
        let src = format!("{}/", src.strip_prefix(&metadata.workspace_root).unwrap());
        let files = sources(&src).into_iter().map(|(file, lines)| (file[src.len()..].to_owned(), lines.join("\n")));
        wrong.extend(cycles(&files.collect()).into_iter().map(|import| format!("{src} {import}")));
    }
    assert_none(wrong);
}

#[test]
fn a_cycle_is_found_through_inner_modules_and_re_exports() {
    let cycles_with = |code: &str| {
        let files = [
            ("lib.rs", "pub use a::A; pub struct Root;"),
            ("a/mod.rs", "pub struct A;"),
            ("a/inner.rs", "use crate::{Root as _, b::{self, B},};"),
            ("b.rs", code),
        ];
        cycles(&files.map(|(file, code)| (file.to_owned(), code.to_owned())).into()).len()
    };
    assert_eq!(cycles_with("use crate::Root; use other::a::A;"), 0);
    assert_eq!(cycles_with("use crate::A;"), 2);
    assert_eq!(cycles_with("fn f() { super::a::inner::g() }"), 2);
}
