//! `login` and `logout`. The managers keep the logins, and give them to hosts that pull an image.

use serde_json::json;
use shoal_client::{Client, request_id};
use shoal_common::file::FileKind;
use shoal_flags::args::login::{Login, Logout};
use shoal_proto::pb;
use std::io::{self, BufRead as _, IsTerminal as _, Write as _, stdin};
use tonic::Code;

use super::registry::name;
use crate::{failure::Failure, out};

pub(super) async fn login(client: &Client, a: &Login) -> Result<(), Failure> {
    let registry = name(&a.server);
    let (check, content) = match &a.helper {
        Some(helper) => {
            (pb::CheckLoginRequest { helper: helper.clone(), ..Default::default() }, json!({ "helper": helper }))
        }
        None => {
            let (username, password) = credentials(a)?;
            let content = json!({ "username": username, "password": password });
            (pb::CheckLoginRequest { username, password, ..Default::default() }, content)
        }
    };
    client.local().check_login(pb::CheckLoginRequest { registry: registry.to_owned(), ..check }).await?;
    let (kind, name, content) = (FileKind::Login.to_string(), registry.to_owned(), content.to_string().into_bytes());
    let update = pb::UpdateFileRequest {
        kind: kind.clone(),
        name: name.clone(),
        content: Some(content.clone()),
        request_id: request_id(),
        ..Default::default()
    };
    match client.control().update_file(update).await {
        Err(status) if status.code() == Code::NotFound => {
            let create = pb::CreateFileRequest { kind, name, content, request_id: request_id(), ..Default::default() };
            client.control().create_file(create).await?;
        }
        done => drop(done?),
    }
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
        None if a.password_stdin => line()?,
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

fn asked(what: &str) -> io::Result<String> {
    io::stderr().write_all(what.as_bytes())?;
    line()
}

fn line() -> io::Result<String> {
    let mut text = String::new();
    stdin().lock().read_line(&mut text)?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
