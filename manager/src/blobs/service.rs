//! Serves blobs to hosts and to other managers.

use futures::{StreamExt as _, stream::BoxStream};
use shoal_common::{Invalid, upload::Digest};
use shoal_proto::pb::{self, blobs_server};
use shoal_rt::{Boxed, chunks, tasks};
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::{Semaphore, oneshot};
use tonic::{Request, Response, Status};

use super::{Blobs, transfer::fetch};
use crate::{ManagerHandle, peer, refused};

/// How many blobs a manager sends at once. Each takes about 1 MiB of buffers, and thousands of hosts may ask.
const SENT_AT_ONCE: usize = 64;

pub fn service(handle: ManagerHandle, blobs: Blobs) -> Boxed<blobs_server::BlobsServer<Service>> {
    Boxed::new(blobs_server::BlobsServer::new(Service { handle, blobs, turns: Arc::new(Semaphore::new(SENT_AT_ONCE)) }))
}

#[derive(Debug)]
pub struct Service {
    handle: ManagerHandle,
    blobs: Blobs,
    turns: Arc<Semaphore>,
}

#[tonic::async_trait]
impl blobs_server::Blobs for Service {
    type GetBlobStream = BoxStream<'static, Result<pb::BlobChunk, Status>>;

    async fn get_blob(&self, request: Request<pb::GetBlobRequest>) -> Result<Response<Self::GetBlobStream>, Status> {
        let digest: Digest = request.get_ref().digest.parse().map_err(refused)?;
        let turn = Arc::clone(&self.turns).acquire_owned().await;
        let file = tokio::fs::File::open(self.blobs.path(digest)).await;
        let file = file.map_err(|error| Status::not_found(format!("this manager cannot open it: {error}")))?;
        let chunks = chunks::from_reader(file).map(move |data| {
            let _turn = &turn;
            let data = data.map_err(|error| Status::internal(format!("this manager cannot read it: {error}")))?;
            Ok(pb::BlobChunk { data: data.into(), ..Default::default() })
        });
        Ok(Response::new(chunks.boxed()))
    }

    async fn copy_blobs(&self, request: Request<pb::CopyBlobsRequest>) -> Result<Response<pb::CopyBlobsReply>, Status> {
        let (manager, blobs, from) = (self.handle.manager()?, self.blobs.clone(), peer::manager(&request)?.node);
        let digests = request.get_ref().digests.iter().map(|digest| digest.parse());
        let digests: BTreeSet<Digest> = digests.collect::<Result<_, Invalid>>().map_err(refused)?;
        // The caller stops waiting once a majority has answered, and this manager needs the blobs anyway.
        let (done, copied) = oneshot::channel();
        tasks::detached("copy of an upload", async move {
            drop(done.send(fetch(&manager, &blobs, &digests, vec![from]).await))
        });
        let copied = copied.await.unwrap_or_else(|_| Err("internal error: see the daemon's log".to_owned()));
        copied.map(|()| Response::new(pb::CopyBlobsReply {})).map_err(Status::unavailable)
    }
}
