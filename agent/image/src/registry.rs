//! Pulls images from registries, or from the managers if they were uploaded.
//!
//! Nothing is parsed or unpacked before its digest is checked. Only the answer for a tag is taken on trust.

mod catalog;
mod layers;
mod upload;

use shoal_common::{Platform, Reference};
use std::{sync::Arc, time::Duration};

use crate::{
    Error,
    error::blocking,
    remote::{
        Failure, Remote,
        login::{Login, Registries},
        managers::{Lookup, Uploads},
    },
    store::{
        Image, Images,
        pulls::{Meter, Progress},
    },
};
use catalog::{Catalog, Chosen};

/// How long a deploy waits for the platforms of an image once it has the digest. The deploy can continue without them.
const PLATFORM_LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);

/// A reference that means the same image on all hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pinned {
    pub reference: String,
    /// The platforms that the image was built for, sorted. Empty if they are unknown.
    pub platforms: Vec<Platform>,
}

impl Images {
    /// From now on, pulls use these logins and settings.
    pub fn use_registries(&self, registries: Registries) {
        *self.pulls().registries.lock() = registries;
    }

    /// From now on, pulls ask the managers first.
    pub fn use_uploads(&self, uploads: Uploads) {
        *self.pulls().uploads.lock() = uploads;
    }

    /// Returns the image. Pulls it only if it is not on this host.
    pub async fn ensure(&self, reference: &str) -> Result<Image, Error> {
        match self.resolve(reference)? {
            Some(image) => Ok(image),
            None => self.pull(reference).await,
        }
    }

    /// Like [`Self::ensure`], but only the managers are asked.
    pub async fn ensure_without_registry(&self, reference: &str) -> Result<Image, Error> {
        if let Some(image) = self.resolve(reference)? {
            return Ok(image);
        }
        let image: Reference = reference.parse()?;
        let pulled = match self.pulls().find_upload(&image).await {
            Lookup::Upload(found) => {
                let (images, own) = (self.clone(), image.clone());
                let start = |meter: Arc<Meter>| async move { upload::pull(images, own, found, None, &meter).await };
                self.pulls().flights.join(&flight(&image, None), Meter::default(), start).1.await
            }
            Lookup::NoUpload => {
                Err(Failure::permanent("it is not on this host, and pull_policy is never; load or upload it first"))
            }
            Lookup::Unanswered => Err(Failure::transient("no manager has said whether it is an upload")),
        };
        pulled.map_err(|failure| failed(image.to_string(), &failure))
    }

    /// Pulls what the registry currently has under this name. Callers that overlap share one pull and its result. The
    /// pull is cancelled when its last caller is.
    pub async fn pull(&self, reference: &str) -> Result<Image, Error> {
        self.pull_for(reference, None).await
    }

    /// Like [`Self::pull`], for a given platform, even one that this host cannot run.
    pub async fn pull_for(&self, reference: &str, platform: Option<Platform>) -> Result<Image, Error> {
        self.pull_as(reference, platform, None).await
    }

    /// Like [`Self::pull_for`], with a login in place of the cluster's.
    pub async fn pull_as(
        &self,
        reference: &str,
        platform: Option<Platform>,
        login: Option<Login>,
    ) -> Result<Image, Error> {
        let image: Reference = reference.parse()?;
        let flight = flight(&image, platform.as_ref());
        let start = |meter| pull(self.clone(), image.clone(), platform, login, meter);
        let (_, pulled) = self.pulls().flights.join(&flight, Meter::default(), start);
        pulled.await.map_err(|failure| failed(image.to_string(), &failure))
    }

    /// Why a pull would give this name another meaning than it has for everybody else on this host. `None`: the pull
    /// only follows the registry.
    pub fn replaced_by_pull(&self, reference: &str, platform: Option<&Platform>) -> Result<Option<String>, Error> {
        if self.resolve(reference)?.is_some_and(|image| self.is_loaded(&image)) {
            return Ok(Some(format!("it would replace {reference}, which was loaded or tagged on this host")));
        }
        let is_foreign =
            |it: &&Platform| (it.os(), it.architecture()) != ("linux", crate::oci::platform::architecture());
        Ok(platform.filter(is_foreign).map(|platform| format!("{reference} would stand for an image for {platform}")))
    }

    /// The repository from which the image was last pulled, with the digest that it has there.
    pub fn repo_digest(&self, image: &Image) -> Option<Reference> {
        self.provenance().digest(&image.id)
    }

    /// The progress of the pull of this image, or `None` if it is not being pulled.
    pub fn progress(&self, reference: &str) -> Option<Progress> {
        let name = reference.parse::<Reference>().ok()?.canonical();
        self.pulls().flights.state(&name).map(|meter| meter.read())
    }

    /// Fails if the registry does not accept the login.
    pub async fn check_login(&self, registry: &str, login: Login) -> Result<(), Error> {
        let any = format!("{registry}/any").parse::<Reference>()?;
        let checked = Remote::check(any.host(), login, &self.pulls().registries()).await;
        checked.map_err(|failure| Error::Login { registry: registry.to_owned(), reason: failure.to_string() })
    }

    /// Adds to a reference the digest that its registry has now, so that all hosts run the same image. An image that
    /// was loaded into this host gets no digest. A reference that has a digest stays as it is, even if the registry is
    /// unreachable.
    pub async fn pinned(&self, reference: &str) -> Result<Pinned, Error> {
        self.pinned_as(reference, None).await
    }

    /// Like [`Self::pinned`], with a login in place of the cluster's.
    pub async fn pinned_as(&self, reference: &str, login: Option<Login>) -> Result<Pinned, Error> {
        let image: Reference = reference.parse()?;
        if let Lookup::Upload(upload) = self.pulls().find_upload(&image).await {
            let name = reference.split('@').next().unwrap_or(reference);
            let reference = format!("{name}@{}", upload.reference.tag_or_digest());
            return Ok(Pinned { reference, platforms: upload.platforms() });
        }
        if let Some(loaded) = self.resolve(reference)?.filter(|image| !self.pulled_mark(&image.id).exists()) {
            let platform = Platform::new(&loaded.config.os, &loaded.config.architecture, "");
            return Ok(Pinned { reference: reference.to_owned(), platforms: platform.into_iter().collect() });
        }
        let failed = |failure| failed(reference.to_owned(), &failure);
        let remote = match self.pulls().remote(&image, login).await {
            Ok(remote) => remote,
            Err(_) if image.digest().is_some() => {
                return Ok(Pinned { reference: reference.to_owned(), platforms: vec![] });
            }
            Err(failure) => return Err(failed(failure)),
        };
        let catalog = Catalog { remote: &remote, cache: &self.pulls().cache };
        let digest = catalog.digest(&image).await.map_err(failed)?;
        let platforms = tokio::time::timeout(PLATFORM_LOOKUP_TIMEOUT, catalog.platforms(&digest)).await;
        let platforms = platforms.unwrap_or_else(|_| Err(Failure::transient("the registry is too slow")));
        let platforms = platforms.unwrap_or_else(|failure| {
            tracing::warn!(%image, %failure, "the platforms of an image are unknown");
            Vec::new()
        });
        let reference = if image.digest().is_some() { reference.to_owned() } else { format!("{reference}@{digest}") };
        Ok(Pinned { reference, platforms })
    }
}

/// The key under which concurrent pulls are shared. Pulls of one name for different platforms get different keys.
fn flight(image: &Reference, platform: Option<&Platform>) -> String {
    platform.map_or_else(|| image.canonical(), |platform| format!("{} {platform}", image.canonical()))
}

async fn pull(
    images: Images,
    image: Reference,
    platform: Option<Platform>,
    login: Option<Login>,
    meter: Arc<Meter>,
) -> Result<Image, Failure> {
    match images.pulls().find_upload(&image).await {
        Lookup::Upload(found) => upload::pull(images, image, found, platform.as_ref(), &meter).await,
        Lookup::NoUpload => pull_from_registry(images, image, platform, login, meter).await,
        Lookup::Unanswered => pull_from_registry(images, image, platform, login, meter).await.map_err(|failure| {
            match failure.status.is_some() && !failure.is_transient() {
                true => Failure::transient(format!("no manager has said whether it is an upload, and {failure}")),
                false => failure,
            }
        }),
    }
}

async fn pull_from_registry(
    images: Images,
    image: Reference,
    platform: Option<Platform>,
    login: Option<Login>,
    meter: Arc<Meter>,
) -> Result<Image, Failure> {
    let remote = Arc::new(images.pulls().remote(&image, login).await?);
    let catalog = Catalog { remote: &remote, cache: &images.pulls().cache };
    let digest = catalog.digest(&image).await?;
    let Chosen { config, layers } = catalog.choose(&digest, platform.as_ref()).await?;
    let incoming = images.incoming();
    let repository = format!("{}/{}", image.host(), image.repository());
    layers::fetch(&images, (&repository, &remote), layers, &meter).await?;
    let add = blocking("add an image", move || {
        let _incoming = incoming;
        let added = images.add_image(&[image], &config)?;
        images.provenance().note_digest(&added.id, &format!("{repository}@{digest}"));
        Ok(added)
    });
    Ok(add.await?)
}

fn failed(image: String, failure: &Failure) -> Error {
    Error::Pull {
        image,
        reason: failure.to_string(),
        is_transient: failure.is_transient(),
        http_status: failure.status.map(u16::from),
    }
}
