//! The `NodeDisk` service. It gives users and managers this host's images, the files of its volumes and containers, and
//! its disk usage.

use futures::{
    Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use shoal_agent::{Disk, created_ms};
use shoal_archive::copy;
use shoal_archive::decompress;
use shoal_common::WorkloadId;
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{
        self,
        node_disk_server::{NodeDisk, NodeDiskServer},
    },
};
use shoal_rt::chunks::{self, CHUNK_BYTES};
use shoal_runtime::{Error, Export, Image, Runtime};
use std::io::{self, BufReader};
use tonic::{Code, Request, Response, Status, Streaming};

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

type Archive = BoxStream<'static, Result<pb::ArchiveChunk, Status>>;

fn archive(chunks: impl Stream<Item = Result<Vec<u8>, Error>> + Send + 'static) -> Archive {
    chunks.map_ok(|data| pb::ArchiveChunk { data }).map_err(refused).boxed()
}

#[tonic::async_trait]
impl NodeDisk for Service {
    type ExportVolumeStream = BoxStream<'static, Result<pb::VolumeChunk, Status>>;
    type SaveImagesStream = Archive;
    type CopyFromContainerStream = Archive;

    async fn export_volume(&self, request: Request<pb::ExportVolumeRequest>) -> Answer<Self::ExportVolumeStream> {
        let (host, pb::ExportVolumeRequest { name, force, for_move }) = (self.0.host().clone(), request.into_inner());
        let export = match (for_move, force) {
            (true, _) => Export::Move,
            (false, true) => Export::Forced,
            (false, false) => Export::Consistent,
        };
        let chunks =
            chunks::from_writer(move |to| async move { host.export_volume(&name, export, to).await.map_err(refused) });
        Ok(Response::new(chunks.map_ok(|data| pb::VolumeChunk { data, ..Default::default() }).boxed()))
    }

    async fn save_images(&self, request: Request<pb::SaveImagesRequest>) -> Answer<Archive> {
        let (images, names) = (self.runtime().images().clone(), request.into_inner().images);
        Ok(Response::new(archive(chunks::from_writer(move |to| async move { Ok(images.save(names, to).await?) }))))
    }

    async fn tag_image(&self, request: Request<pb::TagImageRequest>) -> Answer<pb::TagImageReply> {
        let pb::TagImageRequest { image, name } = request.into_inner();
        self.runtime().images().tag(&image, &name).await.map_err(refused)?;
        Ok(Response::new(pb::TagImageReply {}))
    }

    async fn copy_from_container(&self, request: Request<pb::CopyFromContainerRequest>) -> Answer<Archive> {
        let pb::CopyFromContainerRequest { container, path, follow_link } = request.into_inner();
        let host = self.0.host().clone();
        Ok(Response::new(archive(chunks::from_writer(move |to| async move {
            host.among_files(WorkloadId(container), move || copy::pack(path.as_ref(), follow_link, to)).await
        }))))
    }

    async fn copy_to_container(
        &self,
        request: Request<Streaming<pb::CopyToContainerRequest>>,
    ) -> Answer<pb::CopyToContainerReply> {
        let mut rest = request.into_inner();
        let pb::CopyToContainerRequest { data, container, path, keep_owners, is_one_file } =
            rest.message().await?.unwrap_or_default();
        let all = stream::iter([Ok(data)]).chain(rest.map_ok(|chunk| chunk.data));
        let how = copy::Unpack { keep_owners, is_one_file };
        chunks::into_reader(all, |archive| {
            let unpack = move || how.unpack(BufReader::with_capacity(CHUNK_BYTES, decompress(archive)?), path.as_ref());
            self.0.host().among_files(WorkloadId(container), unpack).map_err(refused)
        })
        .await?;
        Ok(Response::new(pb::CopyToContainerReply {}))
    }

    async fn create_container_files(
        &self,
        request: Request<pb::CreateContainerFilesRequest>,
    ) -> Answer<pb::CreateContainerFilesReply> {
        self.0.host().create_files(WorkloadId(request.get_ref().container)).await.map_err(refused)?;
        Ok(Response::new(pb::CreateContainerFilesReply {}))
    }

    async fn import_volume(&self, request: Request<Streaming<pb::VolumeChunk>>) -> Answer<pb::ImportVolumeReply> {
        let mut rest = request.into_inner();
        let pb::VolumeChunk { data, name, labels } = rest.message().await?.unwrap_or_default();
        let all = stream::iter([Ok(data)]).chain(rest.map_ok(|chunk| chunk.data));
        let import = |archive| self.runtime().import_volume(&name, labels, archive).map_err(refused);
        let copy = chunks::into_reader(all, import).await?;
        Ok(Response::new(pb::ImportVolumeReply { copy: copy.0 }))
    }

    async fn get_disk_usage(&self, _: Request<pb::GetDiskUsageRequest>) -> Answer<pb::GetDiskUsageReply> {
        self.0.usage().await.map(Response::new)
    }

    async fn prune_images(&self, request: Request<pb::PruneImagesRequest>) -> Answer<pb::PruneImagesReply> {
        self.0.prune(request.get_ref()).await.map(Response::new)
    }

    async fn load_image(&self, request: Request<Streaming<pb::ImageChunk>>) -> Answer<pb::ListImagesReply> {
        let all = request.into_inner().map_ok(|chunk| chunk.data);
        let loaded = chunks::into_reader(all, |archive| self.runtime().images().load(archive).map_err(refused)).await?;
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

pub(super) fn shown(image: &Image, references: Vec<String>) -> pb::Image {
    pb::Image {
        id: image.id.clone(),
        references,
        size_bytes: 0,
        created_ms: created_ms(image.config.created.as_deref()),
    }
}

pub(super) fn refused(error: impl Into<Error>) -> Status {
    let error = error.into();
    let code = match &error {
        Error::Image(shoal_image::Error::Reference(_)) | Error::VolumeName(_) => Code::InvalidArgument,
        Error::VolumeExists(_) => Code::AlreadyExists,
        Error::Image(shoal_image::Error::NoSuchImage(_)) | Error::NoSuchVolume(_) => Code::NotFound,
        Error::Copy { source, .. } if source.kind() == io::ErrorKind::NotFound => Code::NotFound,
        _ => Code::FailedPrecondition,
    };
    let mut metadata = tonic::metadata::MetadataMap::new();
    if let Error::Image(shoal_image::Error::Pull { http_status: Some(answered), .. }) = error {
        metadata.insert(shoal_client::images::REGISTRY_STATUS, answered.into());
    }
    Status::with_metadata(code, format!("{:#}", anyhow::Error::new(error)), metadata)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access;
    use shoal_rt::middleware;
    use std::{convert::Infallible, future::pending};
    use tokio::{sync::mpsc, task::spawn_blocking};
    use tonic::codec::Codec as _;

    /// This depends on how tonic and hyper treat a cancelled request, so it uses a real connection.
    #[tokio::test]
    async fn an_upload_that_fails_is_an_error_for_the_reader_on_the_host() {
        let ((dial, incoming), (readers, mut started)) = (access::in_process(), mpsc::channel(1));
        let handler = tower::service_fn(move |request: middleware::Request| {
            let decoder = tonic_prost::ProstCodec::<(), pb::ImageChunk>::default().decoder();
            let all = Streaming::new_request(decoder, request.into_body(), None, None).map_ok(|chunk| chunk.data);
            let readers = readers.clone();
            chunks::into_reader(all, move |reader| {
                readers.try_send(reader).unwrap();
                pending::<Result<middleware::Response, Status>>()
            })
            .or_else(|status| async { Ok::<_, Infallible>(status.into_http()) })
        });
        let client = async {
            let (mut host, mut reader) = (shoal_client::Client::over(dial).await.unwrap().disk(None), None);
            let failure = async {
                reader = started.recv().await;
                Err(Status::aborted("the file is unreadable"))
            };
            let half = stream::iter([Ok(vec![0_u8; 512])]).chain(stream::once(failure));
            let message = |data| pb::ImageChunk { import: None, data };
            assert!(chunks::upload(half, |all| host.load_image(all.map(message))).await.is_err());
            let mut reader = reader.unwrap();
            spawn_blocking(move || io::copy(&mut reader, &mut io::sink())).await.unwrap()
        };
        tokio::select! {
            read = client => assert_eq!(read.unwrap_err().to_string(), "the transfer was interrupted"),
            ended = access::server().serve_with_incoming(handler, incoming) => panic!("the server ended: {ended:?}"),
        }
    }
}
