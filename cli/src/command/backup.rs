//! `backup` and `restore`.

#[cfg(any(test, not(feature = "host")))]
mod envelope;
#[cfg(feature = "host")]
mod state;

use futures::{StreamExt as _, stream};
use shoal_client::Client;
use shoal_common::{LogIndex, Timestamp};
use shoal_flags::{args::cluster, bounded::read_at_most};
use shoal_proto::pb;
use shoal_rt::chunks;
use std::{
    fs::{self, File},
    io::{self, Read as _, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use super::cluster::invite;
use crate::{connection::Connection, failure::Failure, out};
#[cfg(not(feature = "host"))]
use envelope as format;
#[cfg(feature = "host")]
use state as format;

/// The maximum size of a backup. It is read into memory whole, like the cluster's state.
const BACKUP_MAX_BYTES: usize = 2 << 30;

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
        summary(path, &read(path)?)
    };
    match written.await {
        Ok(summary) => {
            out::line(summary)?;
            out::line(format!("Keep {} secret: it contains the key of the cluster's CA.", path.display()))
        }
        Err(failure) => {
            // This command created the file, and it is not a complete backup.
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

/// `-` is the standard input.
fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let read = if path == Path::new("-") { whole(io::stdin()) } else { File::open(path).and_then(whole) };
    read.map_err(|e| Failure::usage(format!("cannot read {}: {e}", path.display())))
}

/// Reads a backup. If the beginning shows that this is not a backup, only the beginning is read.
fn whole(mut from: impl io::Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    from.by_ref().take(format::HEAD_BYTES).read_to_end(&mut head)?;
    if format::begins_a_backup(&head) { read_at_most(head.chain(from), BACKUP_MAX_BYTES) } else { Ok(head) }
}

/// Fails unless the bytes are a whole backup.
fn summary(path: &Path, bytes: &[u8]) -> Result<String, Failure> {
    format::summary(bytes).map_err(|why| Failure::usage(format!("cannot use {}: {why}", path.display())))
}

fn heading(cluster: &str, taken: Timestamp, index: LogIndex, sha256: &str) -> String {
    let taken = shoal_docker::text::rfc3339(taken.0);
    format!("Cluster: {cluster}\nTaken: {taken}\nIndex: {index}\nDigest: sha256:{sha256}")
}

pub(super) async fn restore(daemon: &Connection, a: &cluster::Restore) -> Result<(), Failure> {
    let Some(file) = &a.file else { return restore_from(daemon, a).await };
    let bytes = read(file)?;
    out::line(summary(file, &bytes)?)?;
    if a.dry_run {
        return out::line("The backup is intact. Nothing was changed.");
    }
    let client = daemon.client_of_one_host().await?;
    let first = pb::RestoreRequest {
        advertise_addr: a.advertise_addr.clone(),
        availability: a.availability.to_string(),
        data: Vec::new(),
    };
    let (message, mut local) = (|data| pb::RestoreRequest { data, ..Default::default() }, client.local());
    let all = stream::iter([Ok::<_, Failure>(bytes)]);
    let r = chunks::upload(all, |rest| local.restore(stream::iter([first]).chain(rest.map(message)))).await?;
    out::line(format!("Cluster restored: this host ({}) is its only manager.", shoal_common::NodeId(r.node)))?;
    out::line(
        "The hosts in the backup are no longer members. On each one that still exists, run 'shoal leave --force', and join it again.",
    )?;
    // The cluster is restored even if this query fails.
    super::volume::claims::note_waiting(&shoal_client::volumes::replica_claims(&client, "").await.unwrap_or_default());
    note_lock(&client).await;
    invite(&r)
}

async fn restore_from(daemon: &Connection, a: &cluster::Restore) -> Result<(), Failure> {
    let access = shoal_flags::repository::read(a.from.as_deref().unwrap_or_default(), a.env_file.as_ref())?;
    let client = &daemon.client_of_one_host().await?;
    out::note(format!("reading {access}"));
    let request = pb::RestoreFromRequest {
        access: Some((&access).into()),
        advertise_addr: a.advertise_addr.clone(),
        availability: a.availability.to_string(),
        dry_run: a.dry_run,
    };
    let reply = client.local().restore_from(request).await?.into_inner();
    out::warnings(&reply.warnings);
    reply.summary.lines().try_for_each(out::line)?;
    let Some(manager) = reply.manager else { return out::line("The saved state is intact. Nothing was changed.") };
    out::line(format!("Cluster restored: this host ({}) is its only manager.", shoal_common::NodeId(manager.node)))?;
    out::line("Join the other hosts now. One that has survived brings its data, after 'shoal leave --force' there.")?;
    out::line("Then run 'shoal snapshot recover': each task that still lacks its data gets its newest snapshot.")?;
    out::line(
        "The cluster only reads its snapshots. If this is no drill, run 'shoal snapshot setup' with --take-over.",
    )?;
    note_lock(client).await;
    invite(&manager)
}

/// The key may have been rotated since the backup, and then nobody has kept the one that the restored cluster wants.
async fn note_lock(client: &Client) {
    let key = client.control().get_unlock_key(pb::GetUnlockKeyRequest { rotate: false }).await;
    out::note(match key.map(|reply| reply.into_inner().key.is_empty()) {
        Ok(true) => "The managers are not locked.",
        Ok(false) => {
            "warning: the managers are locked with the key from the time of the backup. Keep it before a daemon restarts: 'shoal \
             unlock-key' shows it, and 'shoal unlock-key --rotate' makes a new one"
        }
        Err(_) => "warning: the managers may be locked. Run 'shoal unlock-key' before a daemon restarts",
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_an_end_is_no_backup() {
        let path = Path::new("/dev/zero");
        assert!(summary(path, &read(path).unwrap()).unwrap_err().message.contains("it is not a backup"));
    }
}
