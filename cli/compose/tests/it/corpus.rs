//! Stack files in the styles of public ones, and what the loader says about each.
//!
//! `#~ COLUMN: MESSAGE` at the end of a line expects a diagnostic there, whose text begins with the message. On a line
//! of its own, `#~ FILE:LINE:COLUMN: MESSAGE` expects one elsewhere. No others are expected. `NAME.2.yaml` is loaded
//! after `NAME.yaml`, as a second `-c`.

#![allow(clippy::disallowed_methods, reason = "the test reads files")]

use shoal_compose::{Diagnostic, Severity, Source, Surroundings, load};
use std::{collections::BTreeSet, fs, path::Path};

const STACKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/stacks");

fn surroundings() -> Surroundings {
    let variables = [
        ("HOME", "/root"),
        ("SHELL", "/bin/sh"),
        ("USERNAME", "admin"),
        ("HASHED_PASSWORD", "$apr1$x"),
        ("DOMAIN", "example.com"),
        ("KEY", "secret"),
    ];
    let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Surroundings { directory: STACKS.to_owned(), environment, ..Surroundings::default() }
}

/// The files of each project.
fn projects() -> Vec<Vec<Source>> {
    let mut names: Vec<String> =
        fs::read_dir(STACKS).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    let source = |name: &str| {
        let text = fs::read_to_string(Path::new(STACKS).join(name)).ok()?;
        Some(Source { name: name.to_owned(), text })
    };
    let first = names.iter().filter(|name| name.ends_with(".yaml") && !name.ends_with(".2.yaml"));
    first
        .map(|name| {
            let second = source(&name.replace(".yaml", ".2.yaml"));
            [source(name), second].into_iter().flatten().collect()
        })
        .collect()
}

/// `FILE:LINE:COLUMN: MESSAGE` for each mark.
fn expected(file: &Source) -> BTreeSet<String> {
    let marks = file.text.lines().enumerate().flat_map(|(index, line)| {
        let is_whole = line.starts_with("#~");
        line.split("#~ ").skip(1).map(move |mark| match is_whole {
            true => mark.trim().to_owned(),
            false => format!("{}:{}:{}", file.name, index + 1, mark.trim()),
        })
    });
    marks.collect()
}

#[test]
fn every_stack_file_loads_or_is_refused_as_it_says() {
    let mut wrong = Vec::new();
    let projects = projects();
    assert!(projects.len() >= 60, "there are {}", projects.len());
    for files in projects {
        let mut expected: BTreeSet<String> = files.iter().flat_map(expected).collect();
        for diagnostic in outcome(&files) {
            let said = diagnostic.to_string();
            match expected.iter().find(|message| said.starts_with(message.as_str())).cloned() {
                Some(message) => drop(expected.remove(&message)),
                None => wrong.push(said),
            }
        }
        wrong.extend(expected.into_iter().map(|message| format!("{message} [this was not said]")));
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Returns all diagnostics of loading a project and converting it to specs.
fn outcome(files: &[Source]) -> Vec<Diagnostic> {
    let around = surroundings();
    let read = |path: &str| fs::read(path);
    let loaded = match load(files, &around, &read) {
        Ok(loaded) => loaded,
        Err(diagnostics) => {
            assert!(diagnostics.iter().any(|d| d.severity == Severity::Error), "{}: {diagnostics:?}", files[0].name);
            return diagnostics;
        }
    };
    let rendered = Source { name: files[0].name.clone(), text: loaded.to_yaml() };
    match load(std::slice::from_ref(&rendered), &Surroundings::default(), &read) {
        Ok(again) => assert_eq!(again.project, loaded.project, "{}", rendered.text),
        Err(diagnostics) => panic!("{}\n{diagnostics:#?}", rendered.text),
    }
    let in_stack = loaded.project.in_stack("app").map_or_else(|diagnostics| diagnostics, |stack| stack.notes);
    loaded.notes.into_iter().chain(in_stack).collect()
}

/// The keys and other text that 481 public stack files use.
const COUNTED: &[&str] = &[
    "image:",
    "deploy:",
    "volumes:",
    "networks:",
    "environment:",
    "placement:",
    "constraints:",
    "external:",
    "name:",
    "attachable:",
    "ports:",
    "mode: host",
    "mode: global",
    "command:",
    "replicas:",
    "labels:",
    "limits:",
    "cpus:",
    "memory:",
    "reservations:",
    "configs:",
    "secrets:",
    "file:",
    "restart_policy:",
    "depends_on:",
    "healthcheck:",
    "update_config:",
    "order: start-first",
    "failure_action:",
    "monitor:",
    "driver:",
    "driver_opts:",
    "restart:",
    "logging:",
    "x-",
    "env_file:",
    "hostname:",
    "user:",
    "endpoint_mode:",
    "preferences:",
    "max_replicas_per_node:",
    "ulimits:",
    "cap_add:",
    "rollback_config:",
    "aliases:",
    "tmpfs:",
    "init:",
    "extra_hosts:",
    "dns:",
    "<<:",
    ":-",
    "?",
    "$$",
    "{{.Node.Hostname}}",
    "{{.Task.Slot}}",
    "{{.Service.Name}}",
    "tasks.",
    "/var/run/docker.sock",
];

#[test]
fn the_stack_files_use_what_public_ones_use() {
    let texts: Vec<String> = projects().into_iter().flatten().map(|file| file.text).collect();
    let missing: Vec<_> = COUNTED.iter().filter(|part| !texts.iter().any(|text| text.contains(**part))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
