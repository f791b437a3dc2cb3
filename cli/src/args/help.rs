//! `shoal --help`: the commands in groups, and where to start.

use clap::Command;
use std::fmt::Write as _;

const GROUPS: [(&str, &str); 6] = [
    ("Cluster", "init join join-token leave node cluster info events backup restore unlock unlock-key swarm"),
    ("Service", "stack service secret config network volume ipam"),
    (
        "Container",
        "run create ps inspect logs exec attach start stop restart kill rm wait port stats top rename pod container",
    ),
    ("Image", "images pull load import rmi image login logout registry"),
    ("Host", "daemon system version"),
    ("Other", "lab"),
];

const START: &str = "\
Start here:
  shoal lab up                            a cluster on this machine, to try Shoal
  shoal init                              a cluster of real hosts
  shoal stack deploy -c stack.yml NAME    run a stack file on it
  shoal help COMMAND                      more about a command";

pub(crate) fn grouped(shoal: Command) -> Command {
    let (style, mut groups) = (*shoal.get_styles().get_header(), String::new());
    for (group, names) in GROUPS {
        // Writing to a String cannot fail.
        let _ = writeln!(groups, "{style}{group} commands:{style:#}");
        for command in names.split(' ').filter_map(|name| shoal.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(groups, "  {:<11} {about}", command.get_name());
        }
        if group == "Other" {
            groups.push_str("  help        Show the help of a command\n");
        }
        groups.push('\n');
    }
    shoal.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}{style}Options:{style:#}\n{{options}}\n\n{START}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn each_command_is_in_one_group() {
        let shoal = crate::args::Cli::command();
        let mut all: Vec<&str> = shoal.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }
}
