//! `--help`: commands in groups, flags in sections, examples, and where to start.

use clap::Command;
use std::fmt::Write as _;

const GROUPS: [(&str, &str); 9] = [
    ("Cluster", "init join join-token leave node cluster info events backup restore unlock unlock-key swarm"),
    ("Network", "network ipam policy route address port-forward"),
    ("Service", "up down compose stack service secret config volume snapshot"),
    (
        "Container",
        "run create ps inspect logs exec attach start stop restart kill pause unpause rm wait cp port stats top rename pod container",
    ),
    ("Image", "images pull load import save tag rmi image login logout registry"),
    ("Diagnosis", "status doctor trace ui explain support"),
    ("Access", "context user token audit ca"),
    ("Host", "daemon system version dial-stdio"),
    ("Other", "lab completion"),
];

const START: &str = "
  shoal lab up                            a cluster on this machine, to try Shoal
  shoal cluster create NAME ssh://HOST…   a cluster of real hosts
  shoal up                                run the Compose file of this directory on it
  shoal status                            the cluster in one screen
  shoal doctor                            what is wrong, and what to do
  shoal help COMMAND                      more about a command";

/// The headings in long lists of flags, each with the prefixes of its flags. A flag goes under the first heading that
/// matches.
const SECTIONS: [(&str, &str); 7] = [
    ("Health", "health no-healthcheck"),
    ("Updates", "update rollback force"),
    (
        "Network",
        "network publish route expose dns add-host host-add host-rm hostname ip6 mac-address link endpoint-mode service-port",
    ),
    ("Storage", "volume mount tmpfs secret config read-only shm-size snapshot recover-after log-"),
    ("Resources", "cpu memory limit reserve pids-limit ulimit oom generic-resource device"),
    ("Security", "cap- privileged security-opt user group sysctl pid ipc"),
    ("Scheduling", "replicas mode constraint placement rebalance restart max-concurrent schedule"),
];

/// The help groups the flags of a command into sections only if it has more than this many.
const LONG_LIST: usize = 30;

/// The examples in the help. A test parses every line that begins with `shoal`.
const EXAMPLES: &str = include_str!("examples.txt");

/// Adds groups, sections and examples to the help. `path` has the words of the command, without `shoal`.
fn explained(mut command: Command, path: &str) -> Command {
    let heading = *command.get_styles().get_header();
    let mut blocks = EXAMPLES.split("\n\n").filter_map(|block| block.split_once(":\n"));
    if let Some((_, lines)) = blocks.find(|(of, _)| path.strip_prefix("container ").unwrap_or(path) == *of) {
        command = command.after_help(format!("{heading}Examples:{heading:#}\n{lines}"));
    }
    if command.get_arguments().count() > LONG_LIST {
        command = command.mut_args(|arg| {
            let flag = arg.get_long().map(|flag| if flag == "ip" { "ip6" } else { flag }).unwrap_or_default();
            let section = SECTIONS.iter().find(|(_, words)| words.split(' ').any(|word| flag.starts_with(word)));
            if let Some((section, _)) = section { arg.help_heading(section) } else { arg }
        });
    }
    command.mut_subcommands(|below| {
        let path = format!("{path} {}", below.get_name());
        explained(below, path.trim_start())
    })
}

pub(crate) fn grouped(shoal: Command) -> Command {
    let shoal = explained(shoal, "");
    let (style, mut groups) = (*shoal.get_styles().get_header(), String::new());
    for (group, names) in GROUPS {
        // Writing to a String cannot fail.
        let _ = writeln!(groups, "{style}{group} commands:{style:#}");
        for command in names.split(' ').filter_map(|name| shoal.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(groups, "  {:<12} {about}", command.get_name());
        }
        if group == "Other" {
            groups.push_str("  help         Show the help of a command\n");
        }
        groups.push('\n');
    }
    shoal.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{style}Start here:{style:#}{START}\n\n{groups}{style}Options:{style:#}\n{{options}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn every_example_is_a_command_line_of_its_command() {
        use clap::Parser as _;
        for (path, lines) in EXAMPLES.split("\n\n").map(|block| block.split_once(":\n").unwrap()) {
            for line in lines.lines().map(str::trim).filter(|line| line.starts_with("shoal ")) {
                assert!(line.starts_with(&format!("shoal {path}")), "{line}");
                let parsed = crate::args::Cli::try_parse_from(shoal_flags::units::words(line).unwrap().0);
                assert!(parsed.is_ok(), "{line}: {parsed:?}");
            }
        }
    }

    /// The help of a command, and of all below it.
    fn pages(command: &mut Command) -> Vec<String> {
        let mut pages = vec![command.render_help().to_string()];
        pages.extend(command.get_subcommands_mut().flat_map(self::pages));
        pages
    }

    #[test]
    fn no_help_shows_an_empty_default_or_the_daemon_among_its_own_flags() {
        let mut shoal = grouped(crate::args::Cli::command());
        shoal.build();
        for page in &pages(&mut shoal)[1..] {
            assert!(!page.contains("[default: \"\"]"), "{page}");
            let own = page.split("Global options:").next().unwrap();
            assert!(!own.contains("-H, --host"), "{page}");
        }
    }

    #[test]
    fn the_help_begins_with_where_to_start_and_has_networks_second() {
        let help = grouped(crate::args::Cli::command()).render_help().to_string();
        let headings: Vec<&str> = help.lines().filter(|line| line.ends_with(':') && !line.starts_with(' ')).collect();
        assert_eq!(headings[..3], ["Start here:", "Cluster commands:", "Network commands:"]);
    }

    #[test]
    fn each_command_is_in_one_group() {
        let shoal = crate::args::Cli::command();
        let mut all: Vec<&str> = shoal.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        grouped.retain(|name| cfg!(feature = "host") || !["daemon", "dial-stdio", "lab"].contains(name));
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }
}
