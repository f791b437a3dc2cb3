//! `backup` and `restore`.

use futures::{StreamExt as _, stream};
use shoal_manager::backup::{self, Backup};
use shoal_proto::pb;
use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};
use tokio_util::io::ReaderStream;

use super::cluster::invite;
use crate::{args::cluster, client::Client, failure::Failure, out, units};

const PIECE_BYTES: usize = 256 << 10;

pub(super) async fn take(client: &Client, a: &cluster::Backup) -> Result<(), Failure> {
    if a.output == Path::new("-") {
        return fetch(client, |piece| out::both(piece, &[])).await;
    }
    let path = &a.output;
    let cannot = |e: io::Error| Failure::usage(format!("cannot write {}: {e}", path.display()));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path).map_err(cannot)?;
    let written = async {
        fetch(client, |piece| file.write_all(piece)).await?;
        file.sync_all().map_err(cannot)?;
        read(path)
    };
    match written.await {
        Ok(backup) => {
            out::line(summary(&backup))?;
            out::line(format!("Keep {} secret: it contains the key of the cluster's CA.", path.display()))
        }
        Err(failure) => {
            // The file was created here, and is no whole backup.
            let _ = fs::remove_file(path);
            Err(failure)
        }
    }
}

async fn fetch(client: &Client, mut write: impl FnMut(&[u8]) -> io::Result<()>) -> Result<(), Failure> {
    let mut pieces = client.control().backup(pb::BackupRequest {}).await?.into_inner();
    while let Some(piece) = pieces.message().await? {
        write(&piece.data)?;
    }
    Ok(())
}

fn read(path: &Path) -> Result<Backup, Failure> {
    let file = File::open(path).map_err(|e| Failure::usage(format!("cannot read {}: {e}", path.display())))?;
    backup::read(file).map_err(|e| Failure::usage(format!("cannot use {}: {e}", path.display())))
}

fn summary(backup: &Backup) -> String {
    let (nodes, networks, services) = backup.counts();
    let head = &backup.head;
    format!(
        "Cluster: {}\nTaken: {}\nIndex: {}\nDigest: sha256:{}\nNodes: {nodes}\nNetworks: {networks}\nServices: {services}",
        head.cluster,
        units::rfc3339(head.taken.0),
        head.index,
        head.sha256
    )
}

pub(super) async fn restore(host: &Path, a: &cluster::Restore) -> Result<(), Failure> {
    let backup = read(&a.file)?;
    out::line(summary(&backup))?;
    if a.dry_run {
        return out::line("The file is whole. Nothing was changed.");
    }
    drop(backup);
    let client = Client::connect(host).await?;
    let first = pb::RestoreRequest {
        advertise_addr: a.advertise_addr.clone(),
        availability: a.availability.to_string(),
        data: Vec::new(),
    };
    // If the file cannot be read to its end, the daemon refuses it.
    let pieces = ReaderStream::with_capacity(tokio::fs::File::open(&a.file).await?, PIECE_BYTES);
    let pieces = tokio_stream::StreamExt::map_while(pieces, Result::ok);
    let pieces = pieces.map(|data| pb::RestoreRequest { data: data.into(), ..Default::default() });
    let r = client.local().restore(stream::iter([first]).chain(pieces)).await?.into_inner();
    out::line(format!("Cluster restored: this host (node-{}) is its only manager.", r.node))?;
    out::line(
        "The hosts of the backup are removed. On each that is left, run 'shoal leave --force', and join it again.",
    )?;
    invite(&r)
}
