//! The content of volumes on its way from and to hosts. It is streamed, and never held in memory as a whole.

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use shoal_client::Client;
use shoal_flags::args::volume::{Export, Import};
use shoal_proto::pb;
use std::{
    pin::pin,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;

use crate::{
    command::{
        archive,
        image::{PIECE_BYTES, PIECES_AHEAD, open, unreadable},
    },
    failure::Failure,
    out,
};

const NOTE_EVERY: Duration = Duration::from_secs(3);

pub(super) async fn export(client: &Client, node: Option<u64>, a: &Export) -> Result<(), Failure> {
    let request = pb::ExportVolumeRequest { name: a.volume.clone(), force: a.force, for_move: false };
    archive::write(a.output.as_deref(), read(client, node, request)).await
}

pub(super) async fn import(client: &Client, node: Option<u64>, a: &Import) -> Result<(), Failure> {
    let pieces = ReaderStream::with_capacity(open(&a.file).await?, PIECE_BYTES);
    let pieces = pieces.map_ok(Vec::from).map_err(|e| unreadable(&a.file, &e));
    let first = pb::VolumeChunk { name: a.volume.clone(), labels: shoal_flags::map(&a.label), data: Vec::new() };
    write(client, node, first, with_progress(pieces, format!("importing {}", a.volume))).await?;
    out::line(&a.volume)
}

/// Copies a volume that no container runs with. Returns the id of the new copy.
pub(super) async fn copy(client: &Client, volume: &pb::HostVolume, from: u64, to: u64) -> Result<u64, Failure> {
    let first = pb::VolumeChunk { name: volume.name.clone(), labels: volume.labels.clone(), data: Vec::new() };
    let request = pb::ExportVolumeRequest { name: volume.name.clone(), force: false, for_move: true };
    write(client, Some(to), first, read(client, Some(from), request).await?).await
}

async fn read(
    client: &Client,
    node: Option<u64>,
    request: pb::ExportVolumeRequest,
) -> Result<impl Stream<Item = Result<Vec<u8>, Failure>> + use<>, Failure> {
    let doing = format!("copying {}", request.name);
    let chunks = client.disk(node).export_volume(request).await?;
    Ok(with_progress(chunks.into_inner().map_ok(|chunk| chunk.data).map_err(Failure::from), doing))
}

/// If `pieces` fails, the archive lacks its end, and the host creates no volume.
async fn write(
    client: &Client,
    node: Option<u64>,
    first: pb::VolumeChunk,
    pieces: impl Stream<Item = Result<Vec<u8>, Failure>>,
) -> Result<u64, Failure> {
    let (sender, receiver) = mpsc::channel(PIECES_AHEAD);
    let feed = async move {
        let rest = pieces.map_ok(|data| pb::VolumeChunk { data, ..Default::default() });
        let mut chunks = pin!(futures::stream::iter([Ok(first)]).chain(rest));
        while let Some(chunk) = chunks.try_next().await? {
            if sender.send(chunk).await.is_err() {
                break;
            }
        }
        Ok::<(), Failure>(())
    };
    let mut host = client.disk(node);
    let mut call = pin!(host.import_volume(ReceiverStream::new(receiver)));
    let answer = tokio::select! {
        biased;
        fed = feed => {
            fed?;
            call.await
        }
        answer = &mut call => answer,
    };
    Ok(answer?.into_inner().copy)
}

fn with_progress<S: Stream<Item = Result<Vec<u8>, Failure>>>(pieces: S, doing: String) -> impl Stream<Item = S::Item> {
    let (mut bytes, mut noted) = (0, Instant::now());
    pieces.inspect_ok(move |data| {
        bytes += data.len() as u64;
        if noted.elapsed() >= NOTE_EVERY {
            out::note(format!("{doing}: {} so far", shoal_docker::text::size(bytes)));
            noted = Instant::now();
        }
    })
}
