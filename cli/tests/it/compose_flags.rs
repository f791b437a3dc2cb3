//! Each flag of Docker Compose's `up` works, or is refused with its replacement.

use std::{fs, path::Path, process::Command};

/// The flags in the help of Compose 5.5, as in `-t, --timeout int`. `tests/scripts/compose-answers.sh` records them.
const FLAGS: &str = include_str!("../../testdata/compose-up.txt");

/// What the command prints for the project in `directory`, where no daemon listens.
fn error_of(directory: &Path, words: &[&str]) -> String {
    let mut shoal = Command::new(env!("CARGO_BIN_EXE_shoal"));
    shoal.current_dir(directory).env_clear().env("HOME", directory);
    let output = shoal.arg("--host").arg(directory.join("absent.sock")).args(words).arg("app").output().unwrap();
    String::from_utf8(output.stderr).unwrap()
}

fn value(flag: &str, kind: &str) -> &'static str {
    match (flag, kind) {
        ("--pull", _) => "always",
        (_, "int") => "30",
        (_, "scale") => "app=2",
        _ => "app",
    }
}

/// A replacement is a command, a key of the file, or another flag.
fn names_replacement(said: &str, own: &[&str]) -> bool {
    let mut words = said.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let is_other_flag = |word: &str| word.starts_with("--") && word != "--help" && !own.contains(&word);
    said.contains("'shoal ") || said.contains('`') || words.any(is_other_flag)
}

#[test]
fn each_flag_of_composes_up_works_or_names_its_replacement() {
    let project = tempfile::tempdir().unwrap();
    fs::write(project.path().join("compose.yaml"), "name: shop\nservices: {app: {image: '127.0.0.1:1/app'}}").unwrap();
    let mut wrong = Vec::new();
    for line in FLAGS.lines() {
        let (names, kinds): (Vec<_>, Vec<_>) =
            line.split([',', ' ']).filter(|word| !word.is_empty()).partition(|word| word.starts_with('-'));
        for command in [&["compose", "up"][..], &["up"]] {
            for &flag in &names {
                let values = kinds.iter().map(|kind| value(flag, kind));
                let words = Vec::from_iter(command.iter().copied().chain([flag]).chain(values));
                let said = error_of(project.path(), &words);
                let reaches_daemon = said.contains("absent.sock");
                let is_of_clap = ["unexpected argument", "invalid value", "Usage:"].iter().any(|it| said.contains(it));
                let is_explained =
                    !is_of_clap && names.iter().any(|name| said.contains(name)) && names_replacement(&said, &names);
                if !reaches_daemon && !is_explained {
                    wrong.push(format!("shoal {}: {said}", words.join(" ")));
                }
            }
        }
    }
    assert!(FLAGS.lines().count() >= 30 && wrong.is_empty(), "{}", wrong.join("\n"));
}
