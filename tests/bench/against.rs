//! Compares two builds of `shoal`. A machine's speed drifts, so they take turns, and each round gives one ratio.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};

use crate::{
    stats::{median, percentile},
    table::{FIGURES, Line, short},
};

/// It lies beside `shoal`, from 0.3 on.
const SUPERVISOR: &str = "shoal-supervisor";

/// The lines of all tables of one run.
type Run = Vec<Line>;

/// One cell of a table, in all rounds.
#[derive(Debug, PartialEq)]
struct Compared<'a> {
    title: &'a str,
    /// The sizes with which its line begins, and the name of its column.
    name: String,
    /// The medians of the other build and of this one.
    medians: [f64; 2],
    /// This build's figure divided by the other's: the median, the least and the greatest of the rounds.
    ratios: [f64; 3],
}

/// Measures `other` and the program beside this one. `rows` are the arguments of each run.
pub(crate) fn run(other: &Path, rounds: usize, rows: &[String]) -> anyhow::Result<()> {
    let own = env::current_exe()?;
    let dir = tempfile::tempdir_in(own.parent().context("this program is in a directory")?)?;
    let benches = [beside(other, &own, dir.path())?, own];
    let mut runs: Vec<[Run; 2]> = Vec::new();
    for round in 0..rounds {
        let mut pair = [Run::new(), Run::new()];
        // Each goes first in every other round.
        for side in [round % 2, 1 - round % 2] {
            eprintln!("round {} of {rounds}: {}", round + 1, ["the other build", "this build"][side]);
            pair[side] = measure(&benches[side], rows, &dir.path().join("figures"))?;
        }
        runs.push(pair);
    }
    print(&compare(&runs)?, rounds);
    Ok(())
}

/// Copies the other build into `dir`, and this program too, because it runs the `shoal` that lies beside it.
fn beside(other: &Path, own: &Path, dir: &Path) -> anyhow::Result<PathBuf> {
    let copy = |from: &Path, name: &str| {
        fs::copy(from, dir.join(name)).map(|_| dir.join(name)).with_context(|| format!("copy {}", from.display()))
    };
    copy(other, "shoal")?;
    if other.with_file_name(SUPERVISOR).exists() {
        copy(&other.with_file_name(SUPERVISOR), SUPERVISOR)?;
    }
    copy(own, "shoal-bench")
}

fn measure(bench: &Path, rows: &[String], figures: &Path) -> anyhow::Result<Run> {
    fs::write(figures, "")?;
    let status = Command::new(bench).args(rows).env(FIGURES, figures).stdout(Stdio::null()).status()?;
    ensure!(status.success(), "{} has failed", bench.display());
    fs::read_to_string(figures)?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// Leaves out the cells that are always the same, such as sizes. One that some run has not measured has no figures.
fn compare(runs: &[[Run; 2]]) -> anyhow::Result<Vec<Compared<'_>>> {
    let first = &runs.first().context("there is at least one round")?[0];
    let is_alike = |run: &Run| run.iter().map(|line| &line.title).eq(first.iter().map(|line| &line.title));
    ensure!(runs.iter().flatten().all(is_alike), "the runs have printed different tables");
    let mut compared = Vec::new();
    for (at, line) in first.iter().enumerate() {
        let is_fixed = |column: usize| runs.iter().flatten().all(|run| run[at].cells[column] == line.cells[column]);
        let sizes = line.cells.iter().enumerate().take_while(|(column, _)| is_fixed(*column));
        let size = Vec::from_iter(sizes.filter_map(|(_, (_, size))| size.map(short))).join("x");
        for (column, (name, _)) in line.cells.iter().enumerate().filter(|(column, _)| !is_fixed(*column)) {
            let pair = |[other, own]: &[Run; 2]| other[at].cells[column].1.zip(own[at].cells[column].1);
            let pairs: Option<(Vec<f64>, Vec<f64>)> = runs.iter().map(pair).collect();
            let (others, owns) = pairs.unwrap_or_default();
            // Only 0 of 0 has no ratio. A count of faults that has risen from 0 shows as `inf`.
            let ratios = owns.iter().zip(&others).map(|(own, other)| own / other);
            let ratios = Vec::from_iter(ratios.filter(|ratio| !ratio.is_nan()));
            compared.push(Compared {
                title: &line.title,
                name: format!("{size} {name}"),
                medians: [median(&others), median(&owns)],
                ratios: [median(&ratios), percentile(&ratios, 0.0), percentile(&ratios, 1.0)],
            });
        }
    }
    Ok(compared)
}

fn print(compared: &[Compared<'_>], rounds: usize) {
    println!("medians of {rounds} rounds; the ratio is this build's figure divided by the other's, within each round");
    for table in compared.chunk_by(|a, b| a.title == b.title) {
        println!("\n{}\n{:<34}{:>9}{:>9}{:>8}  spread", table[0].title, "", "other", "this", "ratio");
        for Compared { name, medians, ratios, .. } in table {
            let ([other, own], [ratio, least, greatest]) = (medians.map(short), ratios.map(short));
            println!("{name:<34}{other:>9}{own:>9}{ratio:>8}  {least}–{greatest}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(rate: f64) -> Run {
        let cells = [("clients", Some(16.0)), ("Shoal/s", Some(rate)), ("etcd/s", None)];
        vec![Line { title: "writes".to_owned(), cells: cells.map(|(name, value)| (name.to_owned(), value)).into() }]
    }

    #[test]
    fn a_ratio_is_taken_within_each_round_so_that_a_drift_of_the_machine_cancels_out() {
        let runs = [[run(100.0), run(150.0)], [run(400.0), run(500.0)], [run(200.0), run(400.0)]];
        let name = "16 Shoal/s".to_owned();
        let expected = Compared { title: "writes", name, medians: [200.0, 400.0], ratios: [1.5, 1.25, 2.0] };
        assert_eq!(compare(&runs).unwrap(), [expected]);
    }

    #[test]
    fn a_rise_from_zero_in_one_round_shows() {
        let runs = [[run(0.0), run(0.0)], [run(0.0), run(3.0)], [run(0.0), run(0.0)]];
        assert_eq!(compare(&runs).unwrap()[0].ratios[2], f64::INFINITY);
    }

    #[test]
    fn runs_with_different_tables_are_not_compared() {
        assert!(compare(&[[run(1.0), Run::new()]]).is_err());
    }
}
