//! The specs that the projects of `tests/testdata/behaviour` become. A changed default shows here without a lab.
//!
//! `testdata/defaults.txt` has every field of a service that names only its image, and for each other service the fields
//! that differ from those. `SHOAL_WRITE_DEFAULTS=1` writes the file again.

#![allow(clippy::disallowed_methods, reason = "the test reads files")]

use shoal_compose::{Dialect, Source, Surroundings, load};
use std::{collections::BTreeMap, env, fs, io};

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/testdata/behaviour/cases");
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/defaults.txt");

/// A line `PATH: VALUE` for each value in the output of `{:#?}`.
fn fields(debug: &str) -> Vec<String> {
    let (mut path, mut fields) = (Vec::new(), Vec::new());
    for line in debug.lines().skip(1).map(|line| line.trim().trim_end_matches(',')) {
        if line.ends_with(['{', '[', '(']) {
            let opened = line.trim_end_matches(['{', '[', '(', ' ', ':']);
            // The name of a struct says nothing that its field does not.
            path.push(if line.ends_with('{') { opened.split(':').next().unwrap() } else { opened });
        } else if matches!(line, "}" | "]" | ")") {
            path.pop();
        } else {
            fields.push(Vec::from_iter(path.iter().copied().chain([line])).join("."));
        }
    }
    fields
}

/// The fields of each service, by its name.
fn specs(text: &str, dialect: Dialect) -> BTreeMap<String, Vec<String>> {
    let environment = [("PWD", "/app"), ("OUTSIDE", "/srv")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let around =
        Surroundings { directory: "/app".to_owned(), environment: environment.into(), dialect, ..Default::default() };
    let file = Source { name: "compose.yaml".to_owned(), text: text.to_owned() };
    let loaded = load(&[file], &around, &|_| Err(io::ErrorKind::NotFound.into())).unwrap();
    let stack = loaded.project.in_stack("app").unwrap();
    let specs = stack.project.services.iter().map(|(name, service)| {
        let mut all = fields(&format!("{:#?}", stack.spec(name, service).unwrap().0));
        // The command applies these to the spec.
        all.extend(fields(&format!("{:#?}", service.up)).iter().map(|field| format!("up.{field}")));
        all.extend(service.local_targets.iter().map(|target| format!("up.local_target: {target}")));
        all.retain(|field| !field.starts_with("name:") && !field.contains("aliases") && !field.contains(".fixed."));
        (name.clone(), all)
    });
    specs.collect()
}

fn section(title: &str, fields: &[String], base: &[String]) -> String {
    let own = fields.iter().filter(|field| !base.contains(field));
    format!("{title}\n{}", String::from_iter(own.map(|field| format!("    {field}\n"))))
}

#[test]
fn each_project_becomes_the_recorded_specs() {
    let dialects = [Dialect::Swarm, Dialect::Up { name: None }];
    let bare =
        dialects.clone().map(|dialect| specs("services: {web: {image: app}}", dialect).remove("app_web").unwrap());
    let mut text =
        section("only an image, in a stack", &bare[0], &[]) + &section("only an image, under up", &bare[1], &bare[0]);
    let mut paths = Vec::from_iter(fs::read_dir(CASES).unwrap().map(|entry| entry.unwrap().path()));
    paths.sort();
    for path in paths {
        let (name, case) = (path.file_stem().unwrap().display(), fs::read_to_string(&path).unwrap());
        let index = usize::from(!case.contains("stack_deploy"));
        let files = case.split("\n--- ").skip(1).map(|part| part.split_once('\n').unwrap());
        for (file, content) in files.filter(|(file, _)| *file != ".env") {
            for (service, fields) in specs(content, dialects[index].clone()) {
                text += &section(&format!("{name}, {file}, {service}"), &fields, &bare[index]);
            }
        }
    }
    if env::var_os("SHOAL_WRITE_DEFAULTS").is_some() {
        fs::write(GOLDEN, &text).unwrap();
    }
    let golden = fs::read_to_string(GOLDEN).unwrap();
    let first = golden.lines().zip(text.lines()).enumerate().find(|(_, (was, is))| was != is);
    assert!(
        golden == text,
        "a default has changed, first at {first:#?}. Each deployed service gets it with its next deploy, so the \
         changelog and `cluster upgrade` must say how to prepare. Then run this test with SHOAL_WRITE_DEFAULTS=1"
    );
}
