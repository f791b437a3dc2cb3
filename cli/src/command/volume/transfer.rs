//! Transfers the content of volumes from and to hosts. It is streamed, and never held in memory as a whole.

use futures::{Stream, TryStreamExt as _};
use shoal_client::{Client, volumes};
use shoal_common::NodeId;
use shoal_flags::args::volume::{Export, Import};
use shoal_proto::pb;

use crate::{command::archive, failure::Failure, out, progress::ByteNotes};

pub(super) async fn export(client: &Client, node: Option<NodeId>, a: &Export) -> Result<(), Failure> {
    let request = pb::ExportVolumeRequest { name: a.volume.clone(), force: a.force, for_move: false };
    let chunks = async {
        Ok(with_progress(volumes::export(client, node, request).await?.map_err(Failure::from), "copying", &a.volume))
    };
    archive::write(a.output.as_deref(), chunks).await
}

pub(super) async fn import(client: &Client, node: Option<NodeId>, a: &Import) -> Result<(), Failure> {
    let pieces = archive::read(&a.file).await?;
    let first = pb::VolumeChunk { name: a.volume.clone(), labels: shoal_flags::map(&a.label), data: Vec::new() };
    volumes::import(client, node, first, with_progress(pieces, "importing", &a.volume)).await?;
    out::line(&a.volume)
}

fn with_progress<S>(pieces: S, verb: &str, volume: &str) -> impl Stream<Item = S::Item>
where
    S: Stream<Item = Result<Vec<u8>, Failure>>,
{
    let (mut bytes, mut notes) = (0, ByteNotes::new());
    pieces.inspect_ok(move |data| {
        bytes += data.len() as u64;
        notes.note(verb, volume, bytes);
    })
}
