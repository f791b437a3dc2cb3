//! Gets uploaded images from the managers, and mounts the files that clients have sent.

use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream::BoxStream};
use rand::seq::SliceRandom as _;
use shoal_common::{
    NodeId, Reference, Timestamp, chain,
    copy::Merge,
    label,
    upload::{Digest, Variant},
};
use shoal_image::{Lookup, Source, Upload, Uploads};
use shoal_proto::pb::{self, blobs_client::BlobsClient};
use shoal_rt::{Credentials, Expect, connect, connect::root_cause};
use shoal_runtime::{ContainerConfig, Mount, MountSource, SentFiles};
use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    sync::{OnceCell, watch},
    time::timeout,
};
use tonic::transport::Channel;

use crate::{
    Host, copies,
    files::{ANSWER_TIMEOUT, ManagerClient},
    pulls::Pulls,
};

/// How long a manager may take to begin with a blob, because it may be serving many hosts; and how long it may pause.
const TURN_TIMEOUT: Duration = Duration::from_secs(300);
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the managers are asked whether an image is an upload, before the registry is.
const ATTEMPTS: usize = 3;

pub(crate) fn of(manager: watch::Receiver<ManagerClient>, credentials: Credentials) -> Uploads {
    Uploads::new(move |image| Box::pin(find(manager.clone(), credentials.clone(), image)))
}

async fn find(mut manager: watch::Receiver<ManagerClient>, credentials: Credentials, image: Reference) -> Lookup {
    // The agent has ended: this host has left its cluster.
    if manager.has_changed().is_err() {
        return Lookup::NoUpload;
    }
    for _ in 0..ATTEMPTS {
        let session = async { manager.wait_for(Option::is_some).await.ok()?.clone() };
        let Ok(Some(mut client)) = timeout(ANSWER_TIMEOUT, session).await else { break };
        let asked = async {
            match client.find_upload(pb::FindUploadRequest { image: image.canonical() }).await {
                Ok(reply) => reply.into_inner().upload,
                Err(_) => std::future::pending().await,
            }
        };
        // If the manager of this session is lost, the agent soon has a session with another one.
        tokio::select! {
            answer = timeout(ANSWER_TIMEOUT, asked) => match answer {
                Ok(Some(upload)) => return read(upload, &credentials).map_or(Lookup::Unanswered, Lookup::Upload),
                Ok(None) => return Lookup::NoUpload,
                Err(_) => {}
            },
            _ = manager.changed() => {}
        }
    }
    Lookup::Unanswered
}

/// Hosts ask the managers in random order, and a manager asks itself first.
fn read(mut upload: pb::Upload, credentials: &Credentials) -> Option<Upload> {
    upload.holders.shuffle(&mut rand::rng());
    upload.holders.sort_by_key(|holder| NodeId(holder.node) != credentials.current().node);
    let source = |holder: pb::UploadHolder| {
        let (node, addr, credentials) = (NodeId(holder.node), holder.control_addr.parse().ok()?, credentials.clone());
        Some(Arc::new(Holder { node, hostname: holder.hostname, addr, credentials, channel: OnceCell::new() }) as _)
    };
    Some(Upload {
        reference: upload.reference.parse().ok()?,
        variants: upload.variants.into_iter().map(Variant::try_from).collect::<Result<_, _>>().ok()?,
        created: Timestamp(upload.created_ms),
        sources: upload.holders.into_iter().filter_map(source).collect(),
    })
}

/// A manager that has an upload. Each pull has a connection of its own, so that no assignment waits behind its bytes.
#[derive(Debug)]
struct Holder {
    node: NodeId,
    hostname: String,
    addr: SocketAddr,
    credentials: Credentials,
    /// A manager that cannot be reached is not tried again for the other layers.
    channel: OnceCell<Result<Channel, String>>,
}

impl Source for Holder {
    fn name(&self) -> &str {
        &self.hostname
    }

    fn read(self: Arc<Self>, blob: Digest) -> BoxStream<'static, Result<Vec<u8>, String>> {
        let opened = async move {
            let connected =
                || connect(self.addr, Expect::Node(self.node), &self.credentials).map_err(|e| root_cause(&e));
            let mut client = BlobsClient::new(self.channel.get_or_init(connected).await.clone()?);
            let asked = timeout(TURN_TIMEOUT, client.get_blob(pb::GetBlobRequest { digest: blob.to_string() })).await;
            let chunks = asked.map_err(|_| "it is busy")?.map_err(|status| status.message().to_owned())?.into_inner();
            Ok::<_, String>(futures::stream::try_unfold(chunks, |mut chunks| async move {
                let chunk = timeout(STALL_TIMEOUT, chunks.message()).await.map_err(|_| "it has stopped sending")?;
                Ok::<_, String>(chunk.map_err(|status| status.message().to_owned())?.map(|chunk| (chunk.data, chunks)))
            }))
        };
        opened.try_flatten_stream().into_stream().boxed()
    }
}

/// Fetches the files of a container's sent mounts, and adds them to its mounts, or to what is merged into its volumes.
pub(crate) async fn mount_sent(
    host: &Host,
    pulls: &Pulls,
    config: &mut ContainerConfig,
    say: impl Fn(String),
) -> Result<(), String> {
    let assignment = host.assignment();
    for (own, mount) in config.spec.mounts.iter().filter_map(|mount| Some((mount.sent()?, mount))) {
        let named = mount.copy().and_then(|(at, _)| Some((assignment.node.as_ref()?.copies.get(&at)?, at)));
        let merge = named.as_ref().map(|(it, at)| Merge {
            subpath: at.subpath.clone().into(),
            sent: it.sent.clone(),
            is_one_off: it.is_one_off,
            is_rollback: it.is_rollback,
            spared: Vec::new(),
        });
        let upload = named.as_ref().map_or(own, |(it, _)| &it.sent.upload);
        let mut path = PathBuf::new();
        // Only a merge that is due needs its upload, so a task starts without a manager after a prune of images.
        if !named.is_some_and(|(_, at)| host.runtime().known_volumes().borrow().contains_key(at.volume.as_str())) {
            pulls.ensure(upload, &say).await.map_err(|e| chain(&e))?;
            path = copies::files_of(host, upload)?.1;
        }
        config.options.mounted_images.extend(copies::files_of(host, upload).ok().map(|(image, _)| image.id));
        if mount.merged_upload().is_some() {
            let service =
                config.labels.get(label::SERVICE).filter(|_| !shoal_common::setting::ONE_OFF.is_set(&config.labels));
            let files = SentFiles { path, upload: upload.clone(), service: service.cloned(), merge };
            config.options.sent_files.insert(mount.target.clone().into(), files);
        } else {
            config.options.mounts.push(Mount { read_only: true, ..Mount::new(MountSource::Bind(path), &mount.target) });
        }
    }
    Ok(())
}

/// Gives the copies in a container's volumes their files. Call this last before its start, because the tasks that it replaces see
/// them too.
pub(crate) async fn merge_sent(host: &Host, config: &ContainerConfig) -> Result<(), String> {
    for volume in BTreeSet::from_iter(config.spec.mounts.iter().filter_map(|mount| mount.kept_source())) {
        copies::merge(host, volume, false).await?;
    }
    Ok(())
}
