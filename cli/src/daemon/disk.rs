//! The `NodeDisk` service: the images of this host and what else takes its disk, for its users and for managers.

use shoal_agent::{Disk, created_ms};
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{
        self,
        node_disk_server::{NodeDisk, NodeDiskServer},
    },
};
use shoal_runtime::Runtime;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tonic::{Request, Response, Status, Streaming};

use super::local::{pieces, refused, shown};

type Answer<T> = Result<Response<T>, Status>;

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
