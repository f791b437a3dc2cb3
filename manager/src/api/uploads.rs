//! The `Uploads` service: users send images to the managers.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use sha2::{Digest as _, Sha256};
use shoal_common::{
    Invalid, Reference,
    upload::{Blob, CONFIG_MAX_BYTES, Config, Digest, MAX_LAYERS, MAX_PLATFORMS, Variant},
    user::Principal,
};
use shoal_proto::{
    Call,
    pb::{self, uploads_server},
};
use shoal_rt::Boxed;
use shoal_state::{Command, State, Upload, UploadChange};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::{
    caller::{Caller, CallerState},
    find,
    write::{request, write},
};
use crate::{
    Manager, ManagerHandle,
    blobs::{Blobs, Sender, spread},
    refusal::Refusal,
    refused,
};

/// How long the first chunk of a blob may take.
const FIRST_CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// How many digits of a digest name an image.
const ID_DIGITS: usize = 12;

pub fn service(handle: ManagerHandle, blobs: Blobs) -> Boxed<uploads_server::UploadsServer<Uploads>> {
    let server = uploads_server::UploadsServer::new(Uploads { handle, blobs });
    Boxed::new(server.max_decoding_message_size((MAX_PLATFORMS + 1) * CONFIG_MAX_BYTES))
}

#[derive(Debug)]
pub struct Uploads {
    handle: ManagerHandle,
    blobs: Blobs,
}

type Answer<T> = Result<Response<T>, Status>;

impl Uploads {
    async fn caller<T>(&self, asked: &Request<T>) -> Result<(Manager, Caller), Status> {
        let manager = self.handle.manager_once_known().await?;
        let caller = Caller::user(&manager, asked);
        Ok((manager, caller))
    }

    /// Returns the size of a blob if it is here for this caller. Otherwise anybody who learns the digest of another team's
    /// layer could put it into an image.
    fn sizes<'s>(&'s self, state: &'s CallerState, caller: Caller) -> impl Fn(Digest) -> Option<u64> + 's {
        let usable = state.uploads.iter().filter(|(key, _)| state.rights().may_use_upload(key).is_ok());
        let usable: BTreeSet<Digest> = usable.flat_map(|(_, upload)| upload.blobs()).map(|blob| blob.digest).collect();
        move |digest| {
            let sender = sender(caller);
            let may = sender == Sender::Root || usable.contains(&digest) || self.blobs.was_sent_by(digest, sender);
            may.then(|| self.blobs.keep(digest)).flatten()
        }
    }
}

fn sender(caller: Caller) -> Sender {
    if let Principal::User(user) = caller.actor.principal { Sender::User(user) } else { Sender::Root }
}

/// Checks that the caller may upload an image of this name now.
fn name(state: &CallerState, image: &str) -> Result<Reference, Refusal> {
    let name: Reference = image.parse()?;
    if name.digest().is_some() {
        return Err(Invalid::new("image", image, "a name without a digest").into());
    }
    let (variants, holders) = Default::default();
    let change = UploadChange::Add { name: name.clone(), is_unnamed: false, stack: None, variants, holders };
    let denied = |why| Refusal::denied(state.whole(), &Command::ChangeUploads { change }, why);
    state.rights().may_upload(&name).map_err(denied).map(|()| name)
}

#[tonic::async_trait]
impl uploads_server::Uploads for Uploads {
    async fn find_missing_blobs(&self, r: Request<pb::FindMissingBlobsRequest>) -> Answer<pb::FindMissingBlobsReply> {
        let (manager, caller) = self.caller(&r).await?;
        let state = caller.read(&manager).await?;
        name(&state, &r.get_ref().image)?;
        let (size_of, mut reply) = (self.sizes(&state, caller), pb::FindMissingBlobsReply::default());
        if r.get_ref().digests.len() > MAX_PLATFORMS * MAX_LAYERS {
            return Err(too_many("layers", r.get_ref().digests.len(), MAX_PLATFORMS * MAX_LAYERS));
        }
        for text in r.into_inner().digests {
            let digest = text.parse().map_err(refused)?;
            if size_of(digest).is_none() {
                reply.missing.insert(text, self.blobs.arrived_bytes(digest, sender(caller)));
            }
        }
        Ok(Response::new(reply))
    }

    async fn put_blob(&self, r: Request<Streaming<pb::BlobChunk>>) -> Answer<pb::PutBlobReply> {
        let manager = self.handle.manager_once_known().await?;
        let (caller, mut rest) = (Caller::user(&manager, &r), r.into_inner());
        let first = timeout(FIRST_CHUNK_TIMEOUT, rest.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no data has arrived"))??.unwrap_or_default();
        let (digest, offset) = (first.digest.parse().map_err(refused)?, first.offset);
        // tonic reports a cancelled request as a normal end of its messages.
        let is_whole = AtomicBool::new(false);
        let chunks = stream::iter([Ok(first)]).chain(rest).map_ok(|chunk| {
            is_whole.store(chunk.is_last, Ordering::Relaxed);
            chunk.data
        });
        let part = self.blobs.part(digest, sender(caller)).await;
        part.write(offset, chunks).await?;
        if !is_whole.load(Ordering::Relaxed) {
            return Err(Status::aborted(format!("the end of {digest} has not arrived")));
        }
        part.finish().await.map(|()| Response::new(pb::PutBlobReply {}))
    }

    async fn add_upload(&self, r: Request<pb::AddUploadRequest>) -> Answer<pb::Upload> {
        let (manager, caller) = self.caller(&r).await?;
        let asked = r.into_inner();
        let request = request(&asked.request_id, caller, Call::UploadsAddUpload, &asked).map_err(refused)?;
        let state = caller.read(&manager).await?;
        let name = name(&state, &asked.image)?;
        let stack = (!asked.stack.is_empty()).then(|| asked.stack.parse()).transpose().map_err(refused)?;
        let variants = variants(&asked.configs, self.sizes(&state, caller))?;
        for (variant, config) in variants.iter().zip(asked.configs) {
            if self.blobs.keep(variant.config.digest).is_none() {
                let part = self.blobs.part(variant.config.digest, sender(caller)).await;
                part.write(0, stream::iter([Ok(config)])).await?;
                part.finish().await?;
            }
        }
        let key = name.with_digest(Upload::digest_of(&variants));
        let digests = variants.iter().flat_map(Variant::blobs).map(|blob| blob.digest).collect();
        let holders = spread(&manager, state.whole(), &digests).await?;
        let change = UploadChange::Add { name, is_unnamed: asked.is_unnamed, stack, variants, holders };
        write(&manager, caller, request, Command::ChangeUploads { change }).await?;
        let state = caller.read(&manager).await?;
        Ok(Response::new(shown(&state, &key).ok_or_else(|| refused(find::unknown("upload", &asked.image)))?))
    }

    async fn list_uploads(&self, r: Request<pb::ListUploadsRequest>) -> Answer<pb::ListUploadsReply> {
        let (manager, caller) = self.caller(&r).await?;
        // `image ls` works without a quorum.
        let (state, image) = (caller.read_here(&manager), &r.get_ref().image);
        let uploads = match image.is_empty() {
            true => state.uploads.keys().filter_map(|key| shown(&state, key)).collect(),
            false => Vec::from_iter(image.parse().ok().and_then(|image| shown(&state, &image))),
        };
        Ok(Response::new(pb::ListUploadsReply { uploads }))
    }

    async fn remove_upload(&self, r: Request<pb::RemoveUploadRequest>) -> Answer<pb::RemoveUploadReply> {
        let (manager, caller) = self.caller(&r).await?;
        let asked = r.get_ref();
        let request = request(&asked.request_id, caller, Call::UploadsRemoveUpload, asked).map_err(refused)?;
        let state = caller.read(&manager).await?;
        let digits = asked.image.strip_prefix("sha256:").unwrap_or(&asked.image);
        let has_id =
            |digest: Digest| digits.len() >= ID_DIGITS && digest.to_string().starts_with(&format!("sha256:{digits}"));
        let named = asked.image.parse::<Reference>().ok();
        let names = state.upload_names.iter().filter(|(name, it)| Some(*name) == named.as_ref() || has_id(it.digest));
        let names: Vec<Reference> = names.map(|(name, _)| name.clone()).collect();
        if names.is_empty() {
            return Err(refused(find::unknown("upload", &asked.image)));
        }
        write(&manager, caller, request, Command::ChangeUploads { change: UploadChange::Remove { names } }).await?;
        Ok(Response::new(pb::RemoveUploadReply {}))
    }
}

/// The upload that a name or a digest stands for.
pub(crate) fn shown(state: &State, image: &Reference) -> Option<pb::Upload> {
    let (key, upload) = state.find_upload(image)?;
    let holders = state.upload_holders(upload).map(|node| pb::UploadHolder {
        node: node.id.0,
        hostname: node.description.hostname.clone(),
        control_addr: node.description.control_addr.to_string(),
    });
    Some(pb::Upload {
        reference: key.to_string(),
        names: state.names_of_upload(key).map(ToString::to_string).collect(),
        variants: upload.variants.iter().map(Into::into).collect(),
        created_ms: upload.created.0,
        holders: holders.collect(),
    })
}

fn too_many(what: &str, count: usize, most: usize) -> Status {
    refused(Invalid::new(what, count, format!("at most {most}")))
}

/// Reads the configurations of an image. `size_of` knows its layers.
fn variants(configs: &[Vec<u8>], size_of: impl Fn(Digest) -> Option<u64>) -> Result<Vec<Variant>, Status> {
    let variant = |bytes: &Vec<u8>| {
        if bytes.len() > CONFIG_MAX_BYTES {
            return Err(too_many("bytes of the configuration", bytes.len(), CONFIG_MAX_BYTES));
        }
        let damaged = |error| Status::invalid_argument(format!("the configuration of the image is damaged: {error}"));
        let config: Config = serde_json::from_slice(bytes).map_err(damaged)?;
        let layers = config.layers();
        if layers.len() > MAX_LAYERS {
            return Err(too_many("layers", layers.len(), MAX_LAYERS));
        }
        let layer = |digest| match size_of(digest) {
            Some(bytes) => Ok(Blob { digest, bytes }),
            None => Err(Status::aborted(format!("layer {digest} has not been sent to this manager"))),
        };
        Ok(Variant {
            platform: config.platform().map_err(refused)?,
            config: Blob { digest: Digest(Sha256::digest(bytes).into()), bytes: bytes.len() as u64 },
            layers: layers.iter().copied().map(layer).collect::<Result<_, _>>()?,
        })
    };
    if !(1..=MAX_PLATFORMS).contains(&configs.len()) {
        return Err(refused(Invalid::new("platforms", configs.len(), format!("1 to {MAX_PLATFORMS}"))));
    }
    let variants: Vec<Variant> = configs.iter().map(variant).collect::<Result<_, _>>()?;
    if variants.iter().map(|it| &it.platform).collect::<BTreeSet<_>>().len() < variants.len() {
        return Err(Status::invalid_argument("two images of one name are for the same platform"));
    }
    Ok(variants)
}
