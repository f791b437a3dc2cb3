//! Environment variables: `NAME=VALUE`, `NAME` to copy the variable from this process, and files with such lines.

use shoal_compose::MAX_FILE_BYTES;
use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
};

use crate::Usage;
use crate::bounded::text_at_most;

/// Reads the files in order, then the flags. The last value wins.
pub fn collect(files: &[PathBuf], given: &[String]) -> Result<BTreeMap<String, String>, Usage> {
    let mut out = BTreeMap::new();
    for path in files {
        lines(path, "env-file")?.iter().try_for_each(|line| add(&mut out, line, here))?;
    }
    for variable in given {
        add(&mut out, variable, here)?;
    }
    Ok(out)
}

/// Reads files with one `KEY` or `KEY=VALUE` per line.
pub fn labels(files: &[PathBuf]) -> Result<BTreeMap<String, String>, Usage> {
    let mut out = BTreeMap::new();
    for path in files {
        for line in lines(path, "label-file")? {
            let (key, value) = line.split_once('=').unwrap_or((&line, ""));
            out.insert(key.to_owned(), value.to_owned());
        }
    }
    Ok(out)
}

/// Returns the lines of a file, without comments and empty lines.
fn lines(path: &Path, flag: &str) -> Result<Vec<String>, Usage> {
    let text = File::open(path)
        .and_then(|file| text_at_most(file, MAX_FILE_BYTES))
        .map_err(|e| Usage::new(format!("cannot read the {flag} {}: {e}", path.display())))?;
    Ok(text.lines().map(str::trim_start).filter(|l| !l.is_empty() && !l.starts_with('#')).map(str::to_owned).collect())
}

fn here(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn add(out: &mut BTreeMap<String, String>, text: &str, here: impl Fn(&str) -> Option<String>) -> Result<(), Usage> {
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, Some(value.to_owned())),
        None => (text, here(text)),
    };
    if name.is_empty() || name.contains(char::is_whitespace) {
        // What follows a blank may be a value, and a value may be a password.
        let shown = name.split_inclusive(char::is_whitespace).next().unwrap_or_default();
        let why = "expected NAME=VALUE, with a name that has no blank";
        return Err(Usage::new(format!("env: the variable that begins with {shown:?} is invalid: {why}")));
    }
    // As in Docker, a variable that is not set here is not set in the container.
    out.extend(value.map(|v| (name.to_owned(), v)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn the_last_one_wins_and_comments_do_not_count() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        writeln!(file, "# a comment\n\nA=1\n  B=two words \nC=x=y").expect("written");
        let got = collect(&[file.path().to_owned()], &["A=3".into()]).expect("accepted");
        let want = [("A", "3"), ("B", "two words "), ("C", "x=y")];
        assert_eq!(got, want.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect());
        for bad in ["=s3cret", "A B=s3cret", "A s3cret"] {
            assert!(!collect(&[], &[bad.into()]).expect_err(bad).message.contains("s3cret"), "{bad}");
        }
        assert!(collect(&[PathBuf::from("/nonexistent/env")], &[]).is_err());
    }

    #[test]
    fn a_file_without_an_end_is_refused() {
        let said = collect(&["/dev/zero".into()], &[]).unwrap_err().message;
        assert_eq!(said, "cannot read the env-file /dev/zero: it is larger than the limit of 4194304 bytes");
    }

    #[test]
    fn a_bare_name_is_taken_from_where_the_command_runs() {
        let mut out = BTreeMap::new();
        let here = |n: &str| (n == "SET").then(|| "v".to_owned());
        add(&mut out, "SET", here).expect("accepted");
        add(&mut out, "UNSET", here).expect("accepted");
        assert_eq!(out, BTreeMap::from([("SET".to_owned(), "v".to_owned())]));
    }
}
