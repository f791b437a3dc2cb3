//! `cp`. The files travel as a tar archive, which is never held in memory as a whole.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use shoal_archive::copy::{Unpack, pack};
use shoal_client::Client;
use shoal_common::container::Kind;
use shoal_flags::args::container::Cp;
use shoal_proto::pb;
use shoal_rt::chunks;
use std::{future::ready, io, path::PathBuf};
use tokio::task::spawn_blocking;

use super::of_type;
use crate::{
    command::archive,
    connection::Connection,
    failure::{Exit, Failure},
};

pub(super) async fn run(daemon: &Connection, a: &Cp) -> Result<(), Failure> {
    let ((name, path), is_source) = match (in_container(&a.source), in_container(&a.destination)) {
        (Some(source), None) => (source, true),
        (None, Some(destination)) => (destination, false),
        _ => return Err(Failure::usage("exactly one of SOURCE and DESTINATION has to be CONTAINER:PATH")),
    };
    let client = daemon.client().await?;
    let mut found = of_type(&client, name, &a.on.node, Kind::Container).await?;
    found.id = super::part(&found, a.sidecar.as_ref())?;
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let done = if is_source { fetch(&client, &found, path, a).await } else { send(&client, &found, path, a).await };
    done.map_err(|failure| failure.calling(found.id, name))
}

/// Splits `CONTAINER:PATH`. A local path that contains a colon needs a slash before it: `./a:b`.
pub(in crate::command) fn in_container(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(name, _)| !name.is_empty() && !name.contains('/') && !name.starts_with('.'))
}

async fn fetch(client: &Client, of: &pb::Container, path: String, a: &Cp) -> Result<(), Failure> {
    let request = pb::CopyFromContainerRequest { container: of.id, path, follow_link: a.follow_link };
    let chunks = client.disk(Some(of.node)).copy_from_container(request).await?.into_inner();
    let chunks = chunks.map_ok(|chunk| chunk.data).map_err(Failure::from);
    if a.destination == "-" {
        return archive::write(None, ready(Ok(chunks))).await;
    }
    let (how, to) = (Unpack { keep_owners: a.archive, is_one_file: true }, PathBuf::from(&a.destination));
    chunks::into_reader(chunks, |mut archive| {
        // A host may report an error after the end of the archive.
        blocking(move || how.unpack(&mut archive, &to).and_then(|()| io::copy(&mut archive, &mut io::sink()).map(drop)))
    })
    .await
}

async fn send(client: &Client, to: &pb::Container, path: String, a: &Cp) -> Result<(), Failure> {
    let (source, follow_link, is_one_file) = (PathBuf::from(&a.source), a.follow_link, a.source != "-");
    let chunks = match is_one_file {
        true => chunks::from_writer(move |to| blocking(move || pack(&source, follow_link, to))).boxed(),
        false => archive::read(&source).await?,
    };
    let first =
        pb::CopyToContainerRequest { container: to.id, path, keep_owners: a.archive, is_one_file, data: Vec::new() };
    let message = |data| pb::CopyToContainerRequest { data, ..Default::default() };
    let mut host = client.disk(Some(to.node));
    chunks::upload(chunks, |rest| host.copy_to_container(stream::iter([first]).chain(rest.map(message)))).await?;
    Ok(())
}

async fn blocking(copy: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), Failure> {
    spawn_blocking(copy).await.map_err(io::Error::from)?.map_err(failed)
}

fn failed(e: io::Error) -> Failure {
    let exit = if e.kind() == io::ErrorKind::NotFound { Exit::NotFound } else { Exit::General };
    Failure::new(exit, format!("cannot copy the files: {}", shoal_common::chain(&e)))
}
