//! Plain tables that are printed line by line during the measurement.

use std::{env, fs::OpenOptions, io::Write as _};

use serde::{Deserialize, Serialize};

use crate::machine;

/// The variable that names a file to which each [`Line`] is also appended, as JSON.
pub(crate) const FIGURES: &str = "SHOAL_BENCH_FIGURES";

const MIN_WIDTH: usize = 6;
/// Spaces between two columns.
const GAP: usize = 2;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) title: String,
    /// The name of each column, and its figure if one was measured.
    pub(crate) cells: Vec<(String, Option<f64>)>,
}

pub(crate) struct Table {
    title: String,
    columns: &'static [&'static str],
}

impl Table {
    /// Prints the title with the machine's current load, and the names of the columns.
    pub(crate) fn begin(title: &str, columns: &'static [&'static str]) -> Self {
        println!("{title} (load {})", machine::load());
        let table = Self { title: title.to_owned(), columns };
        table.line(columns.iter().map(|name| (*name).to_owned()));
        table
    }

    pub(crate) fn row(&self, values: &[f64]) {
        assert_eq!(values.len(), self.columns.len(), "a value for each column");
        self.line(values.iter().copied().map(short));
        if let Err(error) = self.record(values) {
            eprintln!("cannot write to the file that {FIGURES} names: {error}");
        }
    }

    fn record(&self, values: &[f64]) -> anyhow::Result<()> {
        let Some(path) = env::var_os(FIGURES) else { return Ok(()) };
        let cell = |(name, value): (&&str, &f64)| ((*name).to_owned(), value.is_finite().then_some(*value));
        let line = Line { title: self.title.clone(), cells: self.columns.iter().zip(values).map(cell).collect() };
        Ok(writeln!(OpenOptions::new().append(true).open(path)?, "{}", serde_json::to_string(&line)?)?)
    }

    fn line(&self, cells: impl Iterator<Item = String>) {
        let cells = cells.zip(self.columns).map(|(cell, name)| {
            let width = name.chars().count().max(MIN_WIDTH) + GAP;
            format!("{cell:>width$}")
        });
        println!("{}", cells.collect::<String>().trim_end());
    }
}

/// Three significant digits; whole numbers in full.
pub(crate) fn short(value: f64) -> String {
    let decimals = match value.abs() {
        _ if value.is_nan() => return "-".to_owned(),
        _ if value.fract() == 0.0 => 0,
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        size if size >= 1.0 => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_significant_digits() {
        let cases = [(0.0, "0"), (20.0, "20"), (12345.6, "12346"), (12.34, "12.3"), (1.234, "1.23"), (0.0123, "0.012")];
        for (value, text) in cases {
            assert_eq!(short(value), text);
        }
        assert_eq!(short(f64::NAN), "-");
    }
}
