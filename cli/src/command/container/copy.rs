//! `cp`. The files travel as a tar archive, which is never held in memory as a whole.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use shoal_client::Client;
use shoal_common::container::Kind;
use shoal_flags::args::container::Cp;
use shoal_proto::pb;
use shoal_rt::copy::{Unpack, pack};
use std::{
    future::ready,
    io::{self, BufWriter},
    path::PathBuf,
};
use tokio::{io::AsyncWriteExt as _, task::spawn_blocking};
use tokio_util::io::{ReaderStream, SyncIoBridge};

use super::of_type;
use crate::{
    command::{archive, image::PIECE_BYTES},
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
    let found = of_type(&client, name, &a.on.node, Kind::Container).await?;
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let done = if is_source { fetch(&client, &found, path, a).await } else { send(&client, &found, path, a).await };
    done.map_err(|failure| failure.calling(found.id, name))
}

/// A path of this machine with a colon has a slash before it: `./a:b`.
fn in_container(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(name, _)| !name.is_empty() && !name.contains('/') && !name.starts_with('.'))
}

async fn fetch(client: &Client, of: &pb::Container, path: String, a: &Cp) -> Result<(), Failure> {
    let request = pb::CopyFromContainerRequest { container: of.id, path, follow_link: a.follow_link };
    let chunks = client.disk(Some(of.node)).copy_from_container(request).await?.into_inner();
    let chunks = chunks.map_ok(|chunk| chunk.data).map_err(Failure::from);
    if a.destination == "-" {
        return archive::write(None, ready(Ok(chunks))).await;
    }
    // The host's error says more than that the archive is cut off, and may come after its end.
    let (mut chunks, (reader, mut writer)) = (chunks, tokio::io::duplex(2 * PIECE_BYTES));
    let Some(first) = chunks.try_next().await? else { return Ok(()) };
    let (how, to) = (Unpack { keep_owners: a.archive, is_one_file: true }, PathBuf::from(&a.destination));
    let reader = SyncIoBridge::new(reader);
    let unpacked = spawn_blocking(move || how.unpack(reader, &to));
    let mut next = Ok(Some(first));
    while let Ok(Some(data)) = &next {
        next = if writer.write_all(data).await.is_ok() { chunks.try_next().await } else { Ok(None) };
    }
    drop(writer);
    // Also after an error, so that it removes its temporary files.
    let unpacked = unpacked.await.map_err(io::Error::other)?;
    next.and(unpacked.map_err(failed))
}

async fn send(client: &Client, to: &pb::Container, path: String, a: &Cp) -> Result<(), Failure> {
    let (source, follow_link, is_one_file) = (PathBuf::from(&a.source), a.follow_link, a.source != "-");
    let (reader, writer) = tokio::io::duplex(2 * PIECE_BYTES);
    let mut writer = BufWriter::with_capacity(PIECE_BYTES, SyncIoBridge::new(writer));
    let packed = spawn_blocking(move || match is_one_file {
        true => pack(&source, follow_link, writer),
        false => io::copy(&mut io::stdin(), &mut writer).and_then(|_| io::Write::flush(&mut writer)),
    });
    let first =
        pb::CopyToContainerRequest { container: to.id, path, keep_owners: a.archive, is_one_file, data: Vec::new() };
    let rest = ReaderStream::with_capacity(reader, PIECE_BYTES).filter_map(|data| ready(data.ok()));
    let rest = rest.map(|data| pb::CopyToContainerRequest { data: data.into(), ..Default::default() });
    let mut host = client.disk(Some(to.node));
    let (sent, packed) = tokio::join!(host.copy_to_container(stream::iter([first]).chain(rest)), packed);
    match packed.map_err(io::Error::other)? {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => Err(failed(e)),
        Ok(()) | Err(_) => Ok(sent.map(drop)?),
    }
}

fn failed(e: io::Error) -> Failure {
    let exit = if e.kind() == io::ErrorKind::NotFound { Exit::NotFound } else { Exit::General };
    Failure::new(exit, format!("cannot copy the files: {}", shoal_common::chain(&e)))
}
