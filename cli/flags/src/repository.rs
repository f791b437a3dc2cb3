//! Reads the env-file that opens the repositories of snapshots.
//!
//! Users also give this file to a shell, to run restic by themselves. So each line is read as a shell reads it, if possible.
//! Version 0.2 took the values literally, and the repositories that it created have that password.

use shoal_common::snapshot::{Access, PASSWORD};
use shoal_compose::MAX_FILE_BYTES;
use std::{collections::BTreeMap, fs::File, path::PathBuf};

use crate::{Usage, bounded::text_at_most, env};

type Variables = BTreeMap<String, String>;

/// What may open the repositories at one location.
#[derive(Debug)]
pub struct Readings {
    /// The file as a shell reads it.
    pub access: Result<Access, Usage>,
    /// The file as version 0.2 read it, if that differs. It may create a repository only if `access` is refused.
    pub literal: Option<Access>,
}

/// Without a file, only the password of this process counts.
pub fn read(url: &str, env_file: Option<&PathBuf>) -> Result<Readings, Usage> {
    let checked = |variables| Ok(Access::new(url.to_owned(), variables)?);
    let Some(path) = env_file else {
        let variables = env::collect(&[], &[PASSWORD.to_owned()])?;
        if variables.is_empty() {
            return Err(Usage::new(format!("give --env-file, or set {PASSWORD}")));
        }
        return Ok(Readings { access: checked(variables), literal: None });
    };
    // The file may be a pipe, so it is read only once.
    let text = File::open(path)
        .and_then(|file| text_at_most(file, MAX_FILE_BYTES))
        .map_err(|error| Usage::new(format!("cannot read the env-file {}: {error}", path.display())))?;
    let access = as_a_shell(&text).and_then(checked);
    let literal = literally(&text).and_then(|variables| checked(variables).ok());
    Ok(Readings { literal: literal.filter(|literal| access.as_ref().ok() != Some(literal)), access })
}

/// `None` if version 0.2 refused the file.
fn literally(text: &str) -> Option<Variables> {
    let is_quoted =
        |it: &String| it.len() > 1 && ['"', '\''].iter().any(|mark| it.starts_with(*mark) && it.ends_with(*mark));
    let lines = text.lines().map(str::trim_start).filter(|line| !line.is_empty() && !line.starts_with('#'));
    env::collect(&[], &Vec::from_iter(lines.map(str::to_owned))).ok().filter(|all| !all.values().any(is_quoted))
}

fn is_blank(letter: char) -> bool {
    letter == ' ' || letter == '\t'
}

/// A name without a value takes that of this process. No message shows a value.
fn as_a_shell(text: &str) -> Result<Variables, Usage> {
    let mut variables = Variables::new();
    for (line, number) in text.split('\n').map(|line| line.trim_start_matches(is_blank)).zip(1..) {
        let refused = |why: &str| Usage::new(format!("--env-file: line {number} {why}"));
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        if line.ends_with('\r') {
            return Err(refused("ends with a carriage return, which a shell would keep; give the file Unix line ends"));
        }
        let exported = line.strip_prefix("export").filter(|rest| rest.starts_with(is_blank));
        let line = exported.map_or(line, |rest| rest.trim_start_matches(is_blank));
        let (name, value) = match line.split_once('=') {
            Some((name, rest)) => (name, Some(value(rest).map_err(refused)?)),
            None => (line.trim_end(), None),
        };
        if !name.starts_with(|it: char| !it.is_ascii_digit())
            || !name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
        {
            return Err(refused("is not NAME=VALUE, with a name of letters, digits and underscores"));
        }
        variables.extend(value.or_else(|| std::env::var(name).ok()).map(|value| (name.to_owned(), value)));
    }
    Ok(variables)
}

/// Reads one word of a shell, which blanks and a comment may follow.
fn value(text: &str) -> Result<String, &'static str> {
    const SPECIAL: &str =
        "has a blank or a character that a shell would interpret; put the value in single quotation marks";
    let (mut value, mut quote) = (String::new(), None);
    for (at, letter) in text.char_indices() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None, '\'' | '"') => quote = Some(letter),
            (None | Some('"'), '$' | '`' | '\\') | (None, ';' | '&' | '|' | '<' | '>' | '(' | ')') => {
                return Err(SPECIAL);
            }
            (None, '~') if at == 0 || text[..at].ends_with(':') => return Err(SPECIAL),
            (None, ' ' | '\t') => {
                let rest = text[at..].trim_start_matches(is_blank);
                return if rest.is_empty() || rest.starts_with('#') { Ok(value) } else { Err(SPECIAL) };
            }
            _ => value.push(letter),
        }
    }
    if quote.is_some() { Err("has a quotation mark that is not closed") } else { Ok(value) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io::Write as _, process::Command};

    #[test]
    fn a_line_is_read_as_a_shell_reads_it_or_refused() {
        for line in [
            "A=plain",
            "A=blank ",
            "  export\tA=x=y#z # a comment",
            r#"A='$a "b" \c'"#,
            r#"export A="it's two""#,
            "A=a'b c'd",
            "A=*?[a]{b,c}!+/~",
            "A=",
        ] {
            let shell = Command::new("sh").args(["-c", &format!("{line}\nprintf %s \"$A\"")]).output().unwrap();
            assert_eq!(as_a_shell(line).unwrap()["A"].as_bytes(), shell.stdout, "{line}");
        }
        for line in
            ["A=s3 cret", "A=$s3", "A=\"s3$\"", "A=s3&", "A=s3\\", "A='s3", "A=~s3", "A=s3\r", "A =s3", "A s3", "=s3"]
        {
            let said = as_a_shell(&format!("# keys\n{line}\n")).expect_err(line).message;
            assert!(said.contains("line 2") && !said.contains("s3"), "{said}");
        }
    }

    #[test]
    fn a_file_of_version_0_2_keeps_its_password_as_a_second_reading() {
        for (value, by_shell, literal) in [
            ("made-up-password", Some("made-up-password"), None),
            ("'made-up-password'", Some("made-up-password"), None),
            ("made-up-password ", Some("made-up-password"), Some("made-up-password ")),
            ("made-up-pa$$word", None, Some("made-up-pa$$word")),
            ("made-up-password\r", None, Some("made-up-password")),
        ] {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            writeln!(file, "{PASSWORD}={value}").unwrap();
            let found = read("/backup", Some(&file.path().to_owned())).unwrap();
            let passwords = [found.access.ok(), found.literal].map(|it| Some(it?.variables()[PASSWORD].clone()));
            assert_eq!(passwords, [by_shell, literal].map(|it| it.map(str::to_owned)), "{value:?}");
        }
    }
}
