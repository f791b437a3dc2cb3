//! Parses the command line: `ROW[=SIZE,…]… [--peer etcd|swarm] [--against PROGRAM [--rounds N]]`, where a
//! size is `HOSTS` or `HOSTSxLOAD`.

use std::{path::PathBuf, str::FromStr};

use anyhow::{Context as _, bail, ensure};

use crate::rows::{ROWS, Row};

const ROUNDS: usize = 5;

#[derive(Debug)]
pub(crate) struct Args {
    /// In the order of the command line.
    pub(crate) rows: Vec<(&'static Row, Vec<Size>)>,
    pub(crate) peer: Option<Peer>,
    /// Another build of `shoal`, which takes turns with this one for so many rounds.
    pub(crate) against: Option<PathBuf>,
    pub(crate) rounds: usize,
    /// The words that say what to measure: all but those of `--against` and `--rounds`.
    pub(crate) measured: Vec<String>,
}

/// What a row measures for comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    Etcd,
    Swarm,
}

/// `100x2000`: 100 hosts (or clients), and 2,000 tasks, endpoints or the like on them. Without the second number, the
/// row chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) count: usize,
    pub(crate) load: Option<usize>,
}

impl Size {
    /// By default two for each host.
    pub(crate) fn load(self) -> usize {
        self.load.unwrap_or(2 * self.count)
    }
}

impl FromStr for Size {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let number = |digits: &str| {
            let number = digits.parse().ok().filter(|number| *number > 0);
            number.with_context(|| format!("a size is a number or two, as 100 or 100x2000, not {text:?}"))
        };
        let (count, load) = text.split_once('x').map_or((text, None), |(count, load)| (count, Some(load)));
        Ok(Self { count: number(count)?, load: load.map(number).transpose()? })
    }
}

impl Args {
    pub(crate) fn parse(mut words: impl Iterator<Item = String>) -> anyhow::Result<Self> {
        let mut args = Self { rows: Vec::new(), peer: None, against: None, rounds: ROUNDS, measured: Vec::new() };
        while let Some(word) = words.next() {
            if word == "--against" {
                args.against = Some(words.next().context("--against needs the path of a program")?.into());
                continue;
            }
            if word == "--rounds" {
                let rounds = words.next().and_then(|rounds| rounds.parse().ok()).filter(|rounds| *rounds > 0);
                args.rounds = rounds.context("--rounds needs a number above 0")?;
                continue;
            }
            args.measured.push(word.clone());
            if word == "--peer" {
                match words.next().inspect(|peer| args.measured.push(peer.clone())).as_deref() {
                    Some("etcd") => args.peer = Some(Peer::Etcd),
                    Some("swarm") => args.peer = Some(Peer::Swarm),
                    other => bail!("--peer is etcd or swarm, not {}", other.unwrap_or("nothing")),
                }
                continue;
            }
            ensure!(!word.starts_with('-'), "there is no option {word}; there are --peer, --against and --rounds");
            let (name, sizes) = word.split_once('=').unwrap_or((&word, ""));
            let names = || ROWS.iter().map(|row| row.name).collect::<Vec<_>>().join(", ");
            let row = ROWS.iter().find(|row| row.name == name);
            let row = row.with_context(|| format!("there is no row {name:?}; the rows are {}", names()))?;
            let sizes = if sizes.is_empty() { row.sizes } else { sizes };
            args.rows.push((row, sizes.split(',').map(str::parse).collect::<anyhow::Result<_>>()?));
        }
        Ok(args)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> anyhow::Result<Args> {
        Args::parse(line.split(' ').map(str::to_owned))
    }

    #[test]
    fn a_row_has_the_given_sizes_or_its_default_ones() {
        let args = parse("overlay=100,200x500 agents --peer etcd").unwrap();
        let names: Vec<&str> = args.rows.iter().map(|(row, _)| row.name).collect();
        assert_eq!(names, ["overlay", "agents"]);
        assert_eq!(args.rows[0].1, [Size { count: 100, load: None }, Size { count: 200, load: Some(500) }]);
        assert_eq!(args.rows[0].1.iter().map(|size| size.load()).collect::<Vec<_>>(), [200, 500]);
        assert!(!args.rows[1].1.is_empty());
        assert_eq!(args.peer, Some(Peer::Etcd));
    }

    #[test]
    fn each_run_of_a_comparison_gets_the_rows_and_the_peer() {
        let args = parse("writes=16 --against /old/shoal --peer etcd --rounds 7").unwrap();
        assert_eq!((args.against, args.rounds), (Some("/old/shoal".into()), 7));
        assert_eq!(args.measured, ["writes=16", "--peer", "etcd"]);
        assert!(parse("writes --against").is_err() && parse("writes --rounds 0").is_err());
    }

    #[test]
    fn every_default_size_can_be_parsed() {
        for row in ROWS {
            assert!(parse(row.name).is_ok(), "{}", row.name);
        }
    }

    #[test]
    fn bad_arguments_are_refused() {
        for line in ["overlays", "overlay=x", "overlay=0", "overlay=10x", "overlay=1,,2", "--peer", "--peer zk", "-v"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
