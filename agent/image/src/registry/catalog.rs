//! Resolves the name of an image to its platforms, and to the manifest for this host.

use shoal_common::{Platform, Reference};
use std::collections::BTreeSet;

use crate::{
    layer,
    oci::{
        JSON_MAX_BYTES,
        config::ImageConfig,
        manifest::{Descriptor, Document, INDEX_DEPTH, Manifest, PlatformFields, is_image_config},
        platform::{Processor, is_emulated},
    },
    remote::{Failure, Remote},
    store::cache::Cache,
};

/// The limit of manifests and indexes that are read for one image. Nested indexes could otherwise cause endless
/// requests.
const DOCUMENTS_MAX: usize = 64;
/// The limit of platforms that are reported for one image. Real images have up to about 15.
const PLATFORMS_MAX: usize = 64;

/// The documents of one repository, from the cache or the registry.
pub(super) struct Catalog<'a> {
    pub(super) remote: &'a Remote,
    pub(super) cache: &'a Cache,
}

/// An image for one platform.
pub(super) struct Chosen {
    pub(super) config: Vec<u8>,
    /// Each blob with its diff ID, the lowest first.
    pub(super) layers: Vec<(Descriptor, String)>,
}

/// The manifests and indexes that are still to be read. The next one is at the end.
struct Walk {
    pending: Vec<Step>,
    read: usize,
}

struct Step {
    digest: String,
    depth: usize,
    /// Whether an index has listed this document for this host's platform.
    is_ours: bool,
}

impl Catalog<'_> {
    /// The digest of what the registry has under this name, for all platforms.
    pub(super) async fn digest(&self, image: &Reference) -> Result<String, Failure> {
        if let Some(digest) = image.digest() {
            return Ok(digest.to_owned());
        }
        let (digest, fetched) = self.remote.resolve(image.tag_or_digest()).await?;
        if let Some(bytes) = fetched {
            // The page of a captive portal has a digest too, so check that this is a manifest or an index.
            Document::parse(&bytes).map_err(Failure::permanent)?;
            self.cache.put(&bytes).await;
        }
        Ok(digest)
    }

    /// Returns the platforms, sorted. The list is empty if one of the images names no platform.
    pub(super) async fn platforms(&self, digest: &str) -> Result<Vec<Platform>, Failure> {
        let (mut walk, mut found) = (Walk::from(digest), BTreeSet::new());
        while let Some(step) = walk.next()? {
            match self.document(&step.digest).await? {
                Document::Index(index) => {
                    for entry in index.images() {
                        match entry.platform() {
                            Some(platform) => drop(found.insert(platform)),
                            None => walk.push(entry, &step)?,
                        }
                    }
                }
                Document::Manifest(manifest) => match platform_of(&self.config(&manifest).await?) {
                    Some(platform) => drop(found.insert(platform)),
                    None => return Ok(Vec::new()),
                },
            }
        }
        Ok(if found.len() > PLATFORMS_MAX { Vec::new() } else { found.into_iter().collect() })
    }

    /// Chooses the image for the wanted platform, or else the one that this host runs best.
    pub(super) async fn choose(&self, digest: &str, wanted: Option<&Platform>) -> Result<Chosen, Failure> {
        let processor = Processor::of_this_host();
        let rank = |own: &Platform| match wanted {
            Some(wanted) => own.is(wanted).then(|| processor.rank(own).unwrap_or(usize::MAX - 1)),
            None => processor.rank(own),
        };
        let (mut walk, mut others) = (Walk::from(digest), BTreeSet::new());
        while let Some(step) = walk.next()? {
            match self.document(&step.digest).await? {
                Document::Index(index) => {
                    others.extend(index.images().filter_map(Descriptor::platform));
                    index.ranked(rank).iter().rev().try_for_each(|(_, entry)| walk.push(entry, &step))?;
                }
                Document::Manifest(manifest) => {
                    let config = self.config(&manifest).await?;
                    // Cross-built images often have the builder's platform in their configuration, so the index takes
                    // precedence.
                    let own = platform_of(&config).filter(|_| !step.is_ours);
                    match own.filter(|own| rank(own).is_none() && (wanted.is_some() || !is_emulated(own))) {
                        Some(foreign) => drop(others.insert(foreign)),
                        None => return Chosen::new(*manifest, config),
                    }
                }
            }
        }
        let others: Vec<String> = others.iter().map(Platform::to_string).collect();
        let others = if others.is_empty() { "no platform".to_owned() } else { others.join(", ") };
        if let Some(wanted) = wanted {
            return Err(Failure::permanent(format!("it is built for {others}, and not for {wanted}")));
        }
        Err(Failure::permanent(format!("it is built for {others}, and this host is {processor}"))
            .advise("build it for this platform too, or run it on another host"))
    }

    async fn document(&self, digest: &str) -> Result<Document, Failure> {
        let bytes = self.cached(digest, self.remote.manifest(digest)).await?;
        Document::parse(&bytes).map_err(Failure::permanent)
    }

    async fn config(&self, manifest: &Manifest) -> Result<Vec<u8>, Failure> {
        let (config, digest) = (&manifest.config, manifest.config.sha256().map_err(Failure::permanent)?);
        let size = announced(config, "configuration", JSON_MAX_BYTES)?;
        match config.embedded().filter(|bytes| layer::digest(bytes) == digest) {
            Some(bytes) => Ok(bytes),
            None => self.cached(digest, self.remote.small_blob(digest, size)).await,
        }
    }

    async fn cached(
        &self,
        digest: &str,
        fetch: impl Future<Output = Result<Vec<u8>, Failure>>,
    ) -> Result<Vec<u8>, Failure> {
        if let Some(bytes) = self.cache.get(digest).await {
            return Ok(bytes);
        }
        let bytes = fetch.await?;
        self.cache.put(&bytes).await;
        Ok(bytes)
    }
}

impl Chosen {
    fn new(manifest: Manifest, config: Vec<u8>) -> Result<Self, Failure> {
        let kind = &manifest.config.media_type;
        let parsed: ImageConfig = serde_json::from_slice(&config).map_err(|e| match is_image_config(kind) {
            true => Failure::permanent(format!("its configuration is damaged: {e}")),
            false => Failure::permanent(format!("it is not a container image, but an artifact of type {kind:?}")),
        })?;
        if parsed.rootfs.diff_ids.len() != manifest.layers.len() {
            return Err(Failure::permanent("its configuration and its manifest differ in the number of layers"));
        }
        if manifest.layers.iter().any(|layer| layer.media_type.ends_with("+encrypted")) {
            return Err(Failure::permanent("its layers are encrypted, which is not supported"));
        }
        Ok(Self { config, layers: manifest.layers.into_iter().zip(parsed.rootfs.diff_ids).collect() })
    }
}

impl Walk {
    fn from(digest: &str) -> Self {
        Self { pending: vec![Step { digest: digest.to_owned(), depth: 0, is_ours: false }], read: 0 }
    }

    fn push(&mut self, entry: &Descriptor, index: &Step) -> Result<(), Failure> {
        if index.depth > INDEX_DEPTH {
            return Err(Failure::permanent(format!("its indexes are nested more than {INDEX_DEPTH} deep")));
        }
        let digest = entry.sha256().map_err(Failure::permanent)?.to_owned();
        self.pending.push(Step { digest, depth: index.depth + 1, is_ours: entry.platform().is_some() });
        Ok(())
    }

    fn next(&mut self) -> Result<Option<Step>, Failure> {
        self.read += 1;
        match self.pending.pop() {
            Some(_) if self.read > DOCUMENTS_MAX => {
                Err(Failure::permanent(format!("it has more than {DOCUMENTS_MAX} manifests that may be for this host")))
            }
            step => Ok(step),
        }
    }
}

fn platform_of(config: &[u8]) -> Option<Platform> {
    serde_json::from_slice::<PlatformFields>(config).ok()?.platform()
}

/// The blob's size according to the manifest, which limits the download. Fails if it is above `max`.
pub(super) fn announced(blob: &Descriptor, what: &str, max: u64) -> Result<u64, Failure> {
    if blob.size > max {
        return Err(Failure::permanent(format!("its {what} has {} bytes, and the limit is {max}", blob.size)));
    }
    Ok(blob.size)
}
