//! The `NodeDisk` service: the images of this host, the content of its volumes and what else takes its disk, for its users and for managers.

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use prost::bytes::Bytes;
use shoal_agent::{Disk, created_ms};
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{
        self,
        node_disk_server::{NodeDisk, NodeDiskServer},
    },
};
use shoal_runtime::{Export, Runtime};
use std::io::{self, BufWriter};
use tokio_util::io::{ReaderStream, StreamReader, SyncIoBridge};
use tonic::{Request, Response, Status, Streaming};

use crate::local::{pieces, refused, shown};

type Answer<T> = Result<Response<T>, Status>;

/// One message of an archive; gRPC servers refuse those of 4 MiB.
const CHUNK_BYTES: usize = 256 << 10;

pub(super) struct Service(pub(super) Disk);

pub(super) fn service(disk: Disk) -> NodeDiskServer<Service> {
    NodeDiskServer::new(Service(disk)).max_encoding_message_size(MAX_MESSAGE_BYTES)
}

impl Service {
    fn runtime(&self) -> &Runtime {
        self.0.host().runtime()
    }
}

#[tonic::async_trait]
impl NodeDisk for Service {
    type ExportVolumeStream = BoxStream<'static, Result<pb::VolumeChunk, Status>>;

    async fn export_volume(&self, request: Request<pb::ExportVolumeRequest>) -> Answer<Self::ExportVolumeStream> {
        let (host, pb::ExportVolumeRequest { name, force, for_move }) = (self.0.host().clone(), request.into_inner());
        let export = match (for_move, force) {
            (true, _) => Export::Move,
            (false, true) => Export::Forced,
            (false, false) => Export::Consistent,
        };
        // If the client goes away, the reader is dropped, and the next write fails.
        let (reader, writer) = tokio::io::duplex(2 * CHUNK_BYTES);
        let writer = BufWriter::with_capacity(CHUNK_BYTES, SyncIoBridge::new(writer));
        let exported = stream::once(async move { host.export_volume(&name, export, writer).await });
        let failure = exported.filter_map(async |exported| exported.err().map(|e| Err(refused(e))));
        let chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES)
            .map(|data| Ok(pb::VolumeChunk { data: data?.into(), ..Default::default() }));
        Ok(Response::new(stream::select(chunks, failure).boxed()))
    }

    async fn import_volume(&self, request: Request<Streaming<pb::VolumeChunk>>) -> Answer<pb::ImportVolumeReply> {
        let mut chunks = request.into_inner();
        let pb::VolumeChunk { data, name, labels } = chunks.message().await?.unwrap_or_default();
        let rest = chunks.map(|chunk| chunk.map(|chunk| Bytes::from(chunk.data)).map_err(io::Error::other));
        let archive = SyncIoBridge::new(StreamReader::new(stream::iter([Ok(Bytes::from(data))]).chain(rest)));
        let copy = self.runtime().import_volume(&name, labels, archive).await.map_err(refused)?;
        Ok(Response::new(pb::ImportVolumeReply { copy: copy.0 }))
    }

    async fn get_disk_usage(&self, _: Request<pb::GetDiskUsageRequest>) -> Answer<pb::GetDiskUsageReply> {
        self.0.usage().await.map(Response::new)
    }

    async fn prune_images(&self, request: Request<pb::PruneImagesRequest>) -> Answer<pb::PruneImagesReply> {
        self.0.prune(request.get_ref()).await.map(Response::new)
    }

    async fn load_image(&self, request: Request<Streaming<pb::ImageChunk>>) -> Answer<pb::ListImagesReply> {
        let archive = SyncIoBridge::new(StreamReader::new(pieces(request.into_inner(), None)));
        let loaded = self.runtime().images().load(archive).await.map_err(refused)?;
        let images = loaded.iter().map(|(name, image)| shown(image, vec![name.to_string()])).collect();
        Ok(Response::new(pb::ListImagesReply { images }))
    }

    async fn list_images(&self, _: Request<pb::ListImagesRequest>) -> Answer<pb::ListImagesReply> {
        let images = self.runtime().images().ls().await.map_err(refused)?;
        let images = images.into_iter().map(|i| pb::Image {
            id: i.id,
            references: vec![i.reference],
            size_bytes: i.size_bytes,
            created_ms: created_ms(i.created.as_deref()),
        });
        Ok(Response::new(pb::ListImagesReply { images: images.collect() }))
    }

    async fn remove_image(&self, request: Request<pb::RemoveImageRequest>) -> Answer<pb::RemoveImageReply> {
        self.runtime().remove_image(&request.into_inner().reference).await.map_err(refused)?;
        Ok(Response::new(pb::RemoveImageReply {}))
    }
}
