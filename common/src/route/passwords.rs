//! Reads the files of Apache's `htpasswd`: a line `USER:HASH` for each user.
//!
//! `apply` refuses what this refuses, so another kind of hash needs a new feature level.

use std::collections::BTreeMap;

/// The highest costs that are accepted. A check then takes about a second.
const BCRYPT_COST_MAX: u32 = 14;
const SHA_ROUNDS_MAX: u32 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    Bcrypt,
    /// Apache's variant of MD5, which `htpasswd` writes by default.
    Apr1,
    Sha256,
    Sha512,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hash {
    pub scheme: Scheme,
    pub text: String,
}

/// The hash of each user. An error never quotes the file, which may have a password in clear.
pub fn read(file: &[u8]) -> Result<BTreeMap<String, Hash>, String> {
    let text = str::from_utf8(file).map_err(|_| "it is not text in UTF-8")?;
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1_usize..);
    let mut users = BTreeMap::new();
    for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
        // nginx allows a comment after a second colon.
        let mut fields = line.split(':');
        let (user, hash) = fields.next().zip(fields.next()).ok_or(format!("line {number} is not USER:HASH"))?;
        let scheme =
            scheme(hash).map_err(|why| format!("line {number} {why}; 'htpasswd -nB USER' prints a good one"))?;
        if users.insert(user.to_owned(), Hash { scheme, text: hash.to_owned() }).is_some() {
            return Err(format!("line {number} repeats a user"));
        }
    }
    if users.is_empty() { Err("it has no user".to_owned()) } else { Ok(users) }
}

fn scheme(hash: &str) -> Result<Scheme, &'static str> {
    let is_digest = |text: &str, length| {
        text.len() == length && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'/'))
    };
    let is_salt = |text: &str, most| text.len() <= most && is_digest(text, text.len());
    let sha = |id, salt: &str, digest| match id {
        "5" if is_salt(salt, 16) && is_digest(digest, 43) => Some(Scheme::Sha256),
        "6" if is_salt(salt, 16) && is_digest(digest, 86) => Some(Scheme::Sha512),
        _ => None,
    };
    let (scheme, is_costly) = match Vec::from_iter(hash.split('$'))[..] {
        ["", "2a" | "2b" | "2y", cost, digest] if cost.len() == 2 && is_digest(digest, 53) => {
            let cost = cost.parse::<u32>().ok().filter(|cost| *cost >= 4);
            (cost.map(|_| Scheme::Bcrypt), cost > Some(BCRYPT_COST_MAX))
        }
        ["", "apr1", salt, digest] if is_salt(salt, 8) && is_digest(digest, 22) => (Some(Scheme::Apr1), false),
        ["", id, salt, digest] => (sha(id, salt, digest), false),
        ["", id, rounds, salt, digest] => {
            let rounds = rounds.strip_prefix("rounds=").and_then(|rounds| rounds.parse::<u32>().ok());
            (rounds.and(sha(id, salt, digest)), rounds > Some(SHA_ROUNDS_MAX))
        }
        _ => (None, false),
    };
    match scheme {
        Some(_) if is_costly => Err("has a hash that takes more than a second to check"),
        Some(scheme) => Ok(scheme),
        None => Err("has no hash of bcrypt, apr1, SHA-256 or SHA-512"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_people_save_it_and_an_error_quotes_nothing() {
        let (bcrypt, apr1) = (format!("$2y$05${}", "a".repeat(53)), format!("$apr1$salt${}", "a".repeat(22)));
        let users = read(format!("\u{feff}# staging\r\nann:{bcrypt}\r\n\r\nbo:{apr1}:left in May").as_bytes()).unwrap();
        assert_eq!([users["ann"].scheme, users["bo"].scheme], [Scheme::Bcrypt, Scheme::Apr1]);
        for (file, why) in [
            ("hunter2".to_owned(), "line 1 is not USER:HASH"),
            ("\nann:hunter2".to_owned(), "line 2 has no hash"),
            (format!("ann:{}", &bcrypt[..59]), "has no hash"),
            (format!("ann:{}", apr1.replace("salt", "s\x01")), "has no hash"),
            (format!("ann:{}", bcrypt.replace("$05$", "$31$")), "more than a second"),
            (format!("ann:$5$rounds=999999999$salt${}", "a".repeat(43)), "more than a second"),
            (format!("ann:{bcrypt}\nann:{apr1}"), "repeats a user"),
            ("# nobody\n".to_owned(), "no user"),
        ] {
            let said = read(file.as_bytes()).unwrap_err();
            assert!(said.contains(why) && !said.contains("hunter2"), "{said}");
        }
    }
}
