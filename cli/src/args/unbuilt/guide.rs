//! Checks `docs/reference/docker.md`, which says how Shoal handles each of Docker's commands and flags. `testdata/docker.txt`
//! lists those from the help of Docker 28.

use clap::CommandFactory as _;
use std::{collections::BTreeMap, fmt::Write as _, fs};

use super::{super::Cli, VERBS, flags};

const DOCKER: &str = include_str!("../../../testdata/docker.txt");
const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/docker.md");

/// Returns Shoal's name for a Docker command.
fn moved(command: &str) -> &str {
    match command {
        "swarm unlock" => "unlock",
        "swarm unlock-key" => "unlock-key",
        "swarm update" => "cluster update",
        other => other,
    }
}

fn find<'c>(root: &'c clap::Command, words: &str) -> Option<&'c clap::Command> {
    moved(words).split(' ').try_fold(root, |command, word| command.find_subcommand(word))
}

fn has(command: &clap::Command, flag: &str) -> bool {
    command.get_arguments().any(|arg| {
        let aliases = arg.get_all_aliases().unwrap_or_default();
        arg.get_long() == Some(flag) || aliases.contains(&flag)
    })
}

fn reason(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table.iter().find(|(known, _)| *known == name).map(|(_, why)| *why)
}

#[test]
fn every_command_and_flag_of_docker_is_there_or_explained() {
    let cli = Cli::command();
    let (mut works, mut unexplained) = (String::new(), Vec::new());
    // Readers look for a command or a flag, so these order the rows.
    let (mut refused_commands, mut refused_flags) = (BTreeMap::new(), BTreeMap::<(&str, &str), Vec<String>>::new());
    for line in DOCKER.lines() {
        let (name, known) = line.split_once(':').unwrap();
        let Some(command) = find(&cli, name) else {
            match [name].into_iter().chain(name.split(' ')).find_map(|word| reason(VERBS, word)) {
                Some(why) => _ = refused_commands.insert(name, why),
                None => unexplained.push(name.to_owned()),
            }
            continue;
        };
        let refusals = flags(name.split(' ').next().unwrap_or_default());
        let mut there = Vec::new();
        for flag in known.split_whitespace() {
            let long = format!("--{flag}");
            match (has(command, flag), reason(&refusals, &long)) {
                (true, _) => there.push(format!("`{long}`")),
                (false, Some(why)) => refused_flags.entry((flag, why)).or_default().push(format!("`{name}`")),
                (false, None) => unexplained.push(format!("{name} {long}")),
            }
        }
        writeln!(works, "| `{name}` | {} |", there.join(" ")).unwrap();
    }
    assert!(unexplained.is_empty(), "{}", unexplained.join("\n"));
    let mut text =
        "# Docker's commands and flags\n\nA test writes this page: it compares the help texts of Docker 28 with Shoal's. \
         `container run` and the like are the same as `run`.\n\n## Refused, and what to do instead\n\n| Command | |\n|---|---|\n"
            .to_owned();
    for (name, why) in refused_commands {
        writeln!(text, "| `{name}` | {why} |").unwrap();
    }
    text += "\n| Flag | Of | |\n|---|---|---|\n";
    for ((flag, why), mut commands) in refused_flags {
        commands.sort();
        writeln!(text, "| `--{flag}` | {} | {why} |", commands.join(", ")).unwrap();
    }
    write!(text, "\n## Supported\n\n| Command | Flags |\n|---|---|\n{works}").unwrap();
    if std::env::var_os("SHOAL_WRITE_GUIDE").is_some() {
        fs::write(GUIDE, &text).unwrap();
    }
    assert!(fs::read_to_string(GUIDE).unwrap_or_default() == text, "run this test with SHOAL_WRITE_GUIDE=1");
}
