//! `secret …` and `config …`.

use shoal_client::{Client, request_id};
use shoal_common::file::FileKind;
use shoal_docker::secret::{Row, inspected};
use shoal_flags::{
    args::secret::{File, Update},
    bounded::read_at_most,
    map,
};
use shoal_proto::pb;
use std::{
    fs,
    io::{ErrorKind, stdin},
    path::Path,
};

use super::{inspect_each, show};
use crate::{failure::Failure, out};

pub(super) async fn run(client: &Client, kind: FileKind, verb: &File) -> Result<(), Failure> {
    let kind = kind.to_string();
    match verb {
        File::Create(a) => {
            let (name, labels, content) = (a.name.clone(), map(&a.label), content(&a.file)?);
            let template = a.template_driver.is_some();
            if template {
                shoal_flags::secret::template(&content).map_err(Failure::usage)?;
            }
            let request = pb::CreateFileRequest { kind, name, labels, content, template, request_id: request_id() };
            client.control().create_file(request).await?;
            out::line(&a.name)
        }
        File::Update(a) => update(client, kind, a).await,
        File::Ls(a) => {
            let mut files = list(client, &kind, &[]).await?;
            a.filters().files(&mut files)?;
            let rows: Vec<Row> = files.into_iter().map(Row::from).collect();
            if a.listing.quiet {
                return rows.iter().try_for_each(|row| out::line(&row.name));
            }
            show::rows(a.listing.format.as_ref(), "NAME", &rows, || {
                let cells = rows.iter().map(|row| {
                    [&row.name, &row.version, &row.created_at, &row.updated_at, &row.services].map(Clone::clone).into()
                });
                out::table(&["NAME", "VERSION", "CREATED", "UPDATED", "SERVICES"], cells.collect())
            })
        }
        File::Inspect(a) => {
            inspect_each(a.format.form(), &a.names, |name| async {
                Ok(list(client, &kind, &[name]).await?.iter().map(inspected).collect())
            })
            .await
        }
        File::Rm(a) => {
            remove(client, pb::RemoveFilesRequest { kind, names: a.names.clone(), ..Default::default() }).await
        }
        File::Prune(_) => remove(client, pb::RemoveFilesRequest { kind, unused: true, ..Default::default() }).await,
    }
}

async fn list(client: &Client, kind: &str, names: &[String]) -> Result<Vec<pb::File>, Failure> {
    let request = pb::ListFilesRequest { kind: kind.to_owned(), names: names.to_vec() };
    Ok(client.control().list_files(request).await?.into_inner().files)
}

async fn update(client: &Client, kind: String, a: &Update) -> Result<(), Failure> {
    let request = pb::UpdateFileRequest {
        kind,
        name: a.name.clone(),
        labels_add: map(&a.label_add),
        labels_remove: a.label_rm.clone(),
        content: a.file.as_deref().map(content).transpose()?,
        request_id: request_id(),
    };
    let done = client.control().update_file(request).await?.into_inner();
    if !done.services.is_empty() {
        out::note(format!("version {} goes to {}", done.version, done.services.join(", ")));
    }
    out::line(&a.name)
}

async fn remove(client: &Client, request: pb::RemoveFilesRequest) -> Result<(), Failure> {
    let request = pb::RemoveFilesRequest { request_id: request_id(), ..request };
    let reply = client.control().remove_files(request).await?.into_inner();
    reply.notes.iter().for_each(out::note);
    reply.names.iter().try_for_each(out::line)
}

/// Reads a secret or a config, up to a size limit. The managers check the exact limit of each kind.
fn content(file: &Path) -> Result<Vec<u8>, Failure> {
    let [secret, config] = [FileKind::Secret, FileKind::Config].map(FileKind::max_bytes);
    let read = match file == Path::new("-") {
        true => read_at_most(stdin(), config),
        false => fs::File::open(file).and_then(|file| read_at_most(file, config)),
    };
    read.map_err(|error| {
        let why = match error.kind() {
            ErrorKind::FileTooLarge => {
                format!("it is too large: a secret may have {secret} bytes, and a config {config}")
            }
            _ => error.to_string(),
        };
        Failure::usage(format!("cannot read {}: {why}", file.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_an_end_is_refused() {
        let said = content(Path::new("/dev/zero")).unwrap_err().message;
        assert!(said.ends_with("a secret may have 512000 bytes, and a config 1024000"), "{said}");
    }
}
