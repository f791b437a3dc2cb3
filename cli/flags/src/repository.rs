//! Reads the env-file that opens the repositories of snapshots.
//!
//! Users also give this file to a shell, to run restic by themselves. So each line is read as a shell reads it, or refused.
//! Unlike a shell, this reader accepts CRLF line ends.

use shoal_common::snapshot::{Access, PASSWORD};
use shoal_compose::MAX_FILE_BYTES;
use std::{collections::BTreeMap, fs::File, path::PathBuf};

use crate::{Usage, bounded::text_at_most, env};

type Variables = BTreeMap<String, String>;

/// Without a file, only the password of this process counts.
pub fn read(url: &str, env_file: Option<&PathBuf>) -> Result<Access, Usage> {
    let checked = |variables| Ok(Access::new(url.to_owned(), variables)?);
    let Some(path) = env_file else {
        let variables = env::collect(&[], &[PASSWORD.to_owned()])?;
        if variables.is_empty() {
            return Err(Usage::new(format!("give --env-file, or set {PASSWORD}")));
        }
        return checked(variables);
    };
    let text = File::open(path)
        .and_then(|file| text_at_most(file, MAX_FILE_BYTES))
        .map_err(|error| Usage::new(format!("cannot read the env-file {}: {error}", path.display())))?;
    checked(as_a_shell(&text)?)
}

fn is_blank(letter: char) -> bool {
    letter == ' ' || letter == '\t'
}

/// A name without a value takes that of this process. No message shows a value.
fn as_a_shell(text: &str) -> Result<Variables, Usage> {
    let mut variables = Variables::new();
    for (line, number) in text.split('\n').map(|line| line.trim_start_matches(is_blank).trim_end_matches('\r')).zip(1..)
    {
        let refused = |why: &str| Usage::new(format!("--env-file: line {number} {why}"));
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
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
    const UNCLOSED: &str =
        "has a quotation mark that is not closed; if it is part of the value, put it in marks of the other kind";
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
    if quote.is_some() { Err(UNCLOSED) } else { Ok(value) }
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
        for line in ["A=s3 cret", "A=$s3", "A=\"s3$\"", "A=s3&", "A=s3\\", "A='s3", "A=~s3", "A =s3", "A s3", "=s3"] {
            let said = as_a_shell(&format!("# keys\n{line}\n")).expect_err(line).message;
            assert!(said.contains("line 2") && !said.contains("s3"), "{said}");
        }
    }

    #[test]
    fn a_password_with_a_dollar_or_a_blank_needs_single_quotation_marks() {
        let password = |value: &str, end: &str| {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            write!(file, "# keys{end}{end}{PASSWORD}={value}{end}").unwrap();
            read("/backup", Some(&file.path().to_owned())).map(|access| access.variables()[PASSWORD].clone())
        };
        for end in ["\n", "\r\n"] {
            assert_eq!(password("made-up-password", end).unwrap(), "made-up-password");
            assert_eq!(password("'made-up-password '", end).unwrap(), "made-up-password ");
            for value in ["made-up-pa$$word", "a made up password"] {
                let said = password(value, end).expect_err(value).message;
                assert!(said.contains("line 3") && said.contains("single quotation marks"), "{said}");
                assert_eq!(password(&format!("'{value}'"), end).unwrap(), value);
            }
        }
    }
}
