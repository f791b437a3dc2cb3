//! `login` and `logout`. The managers keep the logins, and give them to hosts that pull an image.

use shoal_client::{
    Client,
    logins::{self, registry_name as name},
    request_id,
};
use shoal_common::file::FileKind;
use shoal_flags::args::login::{Login, Logout};
use shoal_proto::pb;
use std::io::{self, BufRead as _, IsTerminal as _, Read, Write as _, stdin};

use crate::{failure::Failure, out};

/// The limit of a password. The key of a cloud's service account has a few KiB.
const PASSWORD_MAX_BYTES: u64 = 64 << 10;

pub(super) async fn login(client: &Client, a: &Login) -> Result<(), Failure> {
    let registry = name(&a.server);
    let login = match &a.helper {
        Some(helper) => pb::CheckLoginRequest { helper: helper.clone(), ..Default::default() },
        None => {
            let (username, password) = credentials(a)?;
            pb::CheckLoginRequest { username, password, ..Default::default() }
        }
    };
    logins::keep(client, pb::CheckLoginRequest { registry: registry.to_owned(), ..login }).await?;
    out::line(format!("all hosts can pull from {registry} now"))
}

fn credentials(a: &Login) -> Result<(String, String), Failure> {
    let username = match &a.username {
        Some(given) => given.clone(),
        None if stdin().is_terminal() && !a.password_stdin => asked("Username: ")?,
        None => return Err(Failure::usage("username: give one with --username")),
    };
    let password = match &a.password {
        Some(given) => given.clone(),
        None if a.password_stdin => whole_password(stdin().lock())?,
        None if stdin().is_terminal() => rpassword::prompt_password("Password: ")?,
        None => return Err(Failure::usage("password: pass it with --password-stdin")),
    };
    Ok((username, password))
}

pub(super) async fn logout(client: &Client, a: &Logout) -> Result<(), Failure> {
    let names = vec![name(&a.server).to_owned()];
    let request = pb::RemoveFilesRequest {
        kind: FileKind::Login.to_string(),
        names,
        request_id: request_id(),
        ..Default::default()
    };
    client.control().remove_files(request).await?;
    out::line(name(&a.server))
}

/// Reads all input, because a password may have several lines. As in Docker, one final line break is dropped.
fn whole_password(from: impl Read) -> Result<String, Failure> {
    let mut text = String::new();
    if from.take(PASSWORD_MAX_BYTES + 1).read_to_string(&mut text)? as u64 > PASSWORD_MAX_BYTES {
        return Err(Failure::usage("password: it is longer than 64 KiB"));
    }
    if text.trim().is_empty() {
        return Err(Failure::usage("password: the standard input is empty"));
    }
    let text = text.strip_suffix('\n').unwrap_or(&text);
    Ok(text.strip_suffix('\r').unwrap_or(text).to_owned())
}

fn asked(what: &str) -> io::Result<String> {
    io::stderr().write_all(what.as_bytes())?;
    line()
}

fn line() -> io::Result<String> {
    let mut text = String::new();
    stdin().lock().read_line(&mut text)?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_keeps_all_lines_but_not_its_last_line_break() {
        for (typed, password) in
            [("a\n", "a"), ("a\r\n", "a"), ("a", "a"), ("{\n \"k\": 1\n}\n\n", "{\n \"k\": 1\n}\n")]
        {
            assert_eq!(whole_password(typed.as_bytes()).unwrap(), password);
        }
        assert!(whole_password(io::repeat(b'a')).is_err() && whole_password(io::empty()).is_err());
    }
}
