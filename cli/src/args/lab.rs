//! `lab …`: several hosts on this machine, with or without root.

use clap::{Args, Subcommand};
use shoal_flags::args::Format;
use std::{ffi::OsString, fmt, path::PathBuf, str::FromStr};

/// A lab's name is part of paths and cgroup names.
const MAX_NAME_BYTES: usize = 32;

/// Managers get the addresses .11 to .60. More voters are not useful.
pub(crate) const MAX_MANAGERS: i64 = 50;

/// Workers get the addresses .101 to .250.
pub(crate) const MAX_WORKERS: i64 = 150;

/// Lower case letters, digits and hyphens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LabName(String);

impl FromStr for LabName {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, String> {
        let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if s.is_empty() || s.len() > MAX_NAME_BYTES || !s.chars().all(good) || s.starts_with('-') {
            return Err(format!("a lab's name has up to {MAX_NAME_BYTES} lower case letters, digits and hyphens"));
        }
        Ok(Self(s.to_owned()))
    }
}

impl fmt::Display for LabName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The lab's name if `--name` is not given.
const DEFAULT_NAME: &str = "lab";

#[derive(Debug, Args)]
pub(crate) struct Lab {
    /// The lab's name (default: lab; for ls: all labs)
    #[arg(long, global = true, value_name = "NAME")]
    name: Option<LabName>,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

impl Lab {
    pub(crate) fn name(&self) -> LabName {
        self.name.clone().unwrap_or_else(|| DEFAULT_NAME.parse().expect("the default name is a name"))
    }

    /// `None`: all labs.
    pub(crate) fn named(&self) -> Option<LabName> {
        self.name.clone()
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Start hosts m1… and w1…, and form a cluster
    Up(Up),
    /// List hosts
    Ls(Format),
    /// Run a command on a host
    Exec(Exec),
    /// Kill a host's daemon with SIGKILL; its containers keep running
    Kill(Hosts),
    /// Stop a host's daemon with SIGTERM; its containers keep running
    Stop(Hosts),
    /// Cut a host's power: all its processes die at once
    PowerOff(Hosts),
    /// Start a host after power-off, or its daemon after kill or stop
    Start(Start),
    /// Cut hosts off from all others; they still reach each other
    Partition(Hosts),
    /// Undo every partition
    Heal,
    /// Remove the lab and everything that belongs to it
    Down,
}

#[derive(Debug, Args)]
pub(crate) struct Up {
    /// Number of managers: m1, m2, …
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(0..=MAX_MANAGERS))]
    pub(crate) managers: u8,
    /// Number of workers: w1, w2, …
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(0..=MAX_WORKERS))]
    pub(crate) workers: u8,
    /// Give the hosts IPv6 addresses only
    #[arg(long)]
    pub(crate) ipv6_only: bool,
    /// Start hosts and daemons, but form no cluster
    #[arg(long)]
    pub(crate) no_cluster: bool,
    /// If the lab fails to start, keep it for inspection
    #[arg(long)]
    pub(crate) keep: bool,
    /// The shoal binary that the hosts run as their daemon (default: this one)
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) daemon: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Exec {
    #[arg(id = "lab_host", value_name = "HOST")]
    pub(crate) host: String,
    /// The command; SHOAL_HOST names that host's daemon
    #[arg(required = true, trailing_var_arg = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct Start {
    /// The shoal binary that these hosts run as their daemon from now on
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) daemon: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) hosts: Hosts,
}

#[derive(Debug, Args)]
pub(crate) struct Hosts {
    #[arg(required = true, value_name = "HOST")]
    pub(crate) hosts: Vec<String>,
}

#[cfg(test)]
mod tests {
    use crate::args::{Cli, Command};
    use clap::Parser as _;

    use super::*;

    fn parse(line: &str) -> Lab {
        match Cli::try_parse_from(line.split(' ')).unwrap().command {
            Command::Lab(lab) => lab,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_hosts_command_keeps_its_own_flags() {
        for line in ["shoal lab --name t exec m1 -- ls -l --name x", "shoal lab exec --name t m1 ls -l --name x"] {
            let lab = parse(line);
            assert_eq!(lab.name().to_string(), "t");
            let Verb::Exec(exec) = lab.verb else { panic!("{line}") };
            assert_eq!(
                (exec.host.as_str(), exec.command),
                ("m1", ["ls", "-l", "--name", "x"].map(OsString::from).to_vec())
            );
        }
    }

    #[test]
    fn a_lab_has_three_managers_and_two_workers_unless_told() {
        let Verb::Up(up) = parse("shoal lab up").verb else { panic!() };
        assert_eq!((up.managers, up.workers, up.no_cluster), (3, 2, false));
        assert_eq!(parse("shoal lab ls").named(), None);
        assert!(Cli::try_parse_from(["shoal", "lab", "up", "--managers", "51"]).is_err());
    }
}
