//! The content of volumes on its way from and to hosts. It is streamed, and never held in memory as a whole.

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use shoal_client::Client;
use shoal_proto::pb;
use std::{
    io::{self, Write},
    path::Path,
    pin::pin,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;

use crate::{
    args::volume::{Export, Import},
    command::{
        image::{PIECE_BYTES, PIECES_AHEAD, open, unreadable},
        interrupt::unless_interrupted,
    },
    failure::{Exit, Failure},
    out, request,
};

const NOTE_EVERY: Duration = Duration::from_secs(3);

pub(super) async fn export(client: &Client, node: Option<u64>, a: &Export) -> Result<(), Failure> {
    let path = a.output.as_deref().filter(|path| *path != Path::new("-"));
    if path.is_none() && out::is_a_terminal() {
        return Err(Failure::usage("an archive is not for a terminal: give --output FILE, or redirect the output"));
    }
    let cannot = |e: io::Error| {
        Failure::new(Exit::General, format!("cannot write {}: {e}", path.unwrap_or(Path::new("the archive")).display()))
    };
    let request = pb::ExportVolumeRequest { name: a.volume.clone(), force: a.force, for_move: false };
    let mut chunks = pin!(read(client, node, request).await?);
    let mut write = async |to: &mut dyn Write| -> Result<(), Failure> {
        while let Some(data) = chunks.try_next().await? {
            to.write_all(&data).map_err(cannot)?;
        }
        to.flush().map_err(cannot)
    };
    match path {
        None => write(&mut io::stdout()).await,
        Some(device) if device.metadata().is_ok_and(|there| !there.is_file()) => {
            write(&mut std::fs::File::create(device).map_err(cannot)?).await
        }
        // An earlier archive stays until the new one is whole. Only the owner can read it.
        Some(path) => {
            let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
            let mut file = tempfile::NamedTempFile::new_in(dir).map_err(cannot)?;
            unless_interrupted(write(&mut file)).await?;
            file.as_file().sync_all().map_err(cannot)?;
            file.persist(path).map(drop).map_err(|e| cannot(e.error))
        }
    }
}

pub(super) async fn import(client: &Client, node: Option<u64>, a: &Import) -> Result<(), Failure> {
    let pieces = ReaderStream::with_capacity(open(&a.file).await?, PIECE_BYTES);
    let pieces = pieces.map_ok(Vec::from).map_err(|e| unreadable(&a.file, &e));
    let first = pb::VolumeChunk { name: a.volume.clone(), labels: request::map(&a.label), data: Vec::new() };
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
