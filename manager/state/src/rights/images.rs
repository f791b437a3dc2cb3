//! Who may upload an image, and who may name an upload, or an image that hosts would pull with the cluster's login.
//!
//! A host finds an image by a name, a digest, an ID or the beginning of an ID. All of them are resolved to uploads here.

use shoal_common::{
    Reference,
    file::FileKind,
    registry::{RegistryName, Repositories},
    upload::Digest,
    user::Right,
};
use std::collections::{BTreeMap, BTreeSet};

use super::{Object, Rights};
use crate::{reply::Rejection, state::State};

/// The fewest digits by which a host finds an image.
const ID_DIGITS_MIN: usize = 12;

impl State {
    /// The uploads, also forgotten ones, that have an ID which begins with these digits.
    fn uploads_with_id(&self, id: &str) -> BTreeMap<Digest, BTreeSet<&Reference>> {
        let digits = id.strip_prefix("sha256:").unwrap_or(id).chars().map(|digit| digit.to_digit(16));
        let mut found = BTreeMap::<_, BTreeSet<_>>::new();
        let Some(digits) = digits.collect::<Option<Vec<u32>>>().filter(|it| it.len() >= ID_DIGITS_MIN) else {
            return found;
        };
        let fits = |id: &Digest| {
            let own = id.0.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(u32::from);
            own.take(digits.len()).eq(digits.iter().copied())
        };
        let present = self.uploads.iter().flat_map(|(key, upload)| upload.ids().map(move |id| (id, key)));
        let recorded = self.upload_owners.iter().flat_map(|(key, owner)| owner.ids.iter().map(move |id| (*id, key)));
        for (id, key) in present.chain(recorded).filter(|(id, _)| fits(id)) {
            found.entry(id).or_default().insert(key);
        }
        found
    }

    /// Whether this stands for an upload, may have stood for one, or is a name under which a stack may upload later.
    /// Hosts keep the copies of uploads under their digests.
    fn may_be_upload(&self, image: &Reference) -> bool {
        image.digest().is_some()
            || self.upload_names.contains_key(image)
            || image.short_name().is_some_and(|name| self.stack_with_prefix_of(name).is_some())
    }

    /// Whether hosts would present a password or a client certificate of the cluster to get this image.
    pub(crate) fn has_login_for(&self, image: &Reference) -> bool {
        // Docker's official images are public. A login only raises the rate at which they can be pulled.
        let is_official = image.host() == "docker.io" && image.repository().starts_with("library/");
        let has_password = image.host().parse().is_ok_and(|name| self.files.contains_key(&(FileKind::Login, name)));
        let settings = image.host().parse().ok().and_then(|name: RegistryName| self.registries.get(&name));
        !is_official && (has_password || settings.is_some_and(|settings| settings.client.is_some()))
    }
}

/// An upload whose name is `STACK_…` belongs to that stack. All stacks share the others.
pub(crate) fn of_stack(upload: &Reference) -> Option<Object<'_>> {
    upload.short_name().filter(|name| name.contains('_')).map(|_| Object::Upload(upload))
}

impl Rights<'_> {
    /// Checks the right to add or remove an upload of this name. Without the grant `images`, one team could replace
    /// `postgres:17` for all.
    pub fn may_upload(self, name: &Reference) -> Result<(), Rejection> {
        match of_stack(name) {
            Some(upload) => {
                // The name may have passed to another stack since the upload that has it was made.
                let present = self.state.find_upload(name).map(|_| upload);
                let mut objects = name.short_name().map(Object::Named).into_iter().chain(present);
                objects.try_for_each(|object| self.need(Right::Deploy, object, &format_args!("image {name}")))
            }
            None => self.need(Right::Images, Object::All, &format_args!("image {name}, whose name is not STACK_NAME")),
        }
    }

    /// Checks the right to give a name to an upload. Whatever has that name without a digest would run the new image.
    pub(super) fn may_name_upload(self, name: &Reference) -> Result<(), Rejection> {
        self.may_upload(name)?;
        let is_it = |image: &String| image.parse().is_ok_and(|image: Reference| image == *name);
        let mut services = self.state.services.values().filter(|service| service.spec.images().any(is_it));
        let mut containers = self.state.containers.values().filter(|it| is_it(&it.spec.container.image));
        if self.has(Right::Images, Object::All)
            || (services.all(|service| self.may_deploy_service(service.into(), &service.spec).is_ok())
                && containers.all(|container| self.may_enter(container.id).is_ok()))
        {
            return Ok(());
        }
        let what = format!(
            "image {name}, which a service or container beyond this user's rights has without a digest; choose another tag"
        );
        self.need(Right::Images, Object::All, &what)
    }

    pub fn knows_upload(self, upload: &Reference) -> bool {
        of_stack(upload).is_none_or(|object| self.knows_of(object))
    }

    pub fn may_use_upload(self, upload: &Reference) -> Result<(), Rejection> {
        let name = upload.short_name().unwrap_or_default();
        of_stack(upload).map_or(Ok(()), |object| self.need(Right::Use, object, &format_args!("image {name}")))
    }

    /// Whether the caller may list and inspect the image that a host finds under this reference.
    pub fn knows_image(self, image: &str) -> bool {
        self.may_inspect_image(image).is_ok()
    }

    pub fn may_inspect_image(self, image: &str) -> Result<(), Rejection> {
        self.need_for_image(image, &|object| self.knows_of(object))
    }

    /// Checks the right to the files of the image that a host finds under this reference.
    pub fn may_read_image(self, image: &str) -> Result<(), Rejection> {
        self.need_for_image(image, &|object| self.has(Right::Use, object))
    }

    /// The refusal always names `use`, because clients inspect an image before they run it.
    fn need_for_image(self, image: &str, may: &dyn Fn(Object<'_>) -> bool) -> Result<(), Rejection> {
        if may(Object::All) {
            return Ok(());
        }
        let named = image.parse::<Reference>().ok();
        let upload = named.as_ref().filter(|it| self.state.may_be_upload(it)).and_then(of_stack);
        if let Some(upload) = upload.filter(|upload| !may(*upload)) {
            return self.need(Right::Use, upload, &format_args!("image {}", upload.name().unwrap_or_default()));
        }
        // A host that has lost the names of an image gives it one with its ID as the digest.
        let id = named.as_ref().and_then(Reference::digest).unwrap_or(image);
        // Uploads with the same ID have the same content, so one of them is enough. But a host may take any ID that fits.
        let is_foreign = |keys: &BTreeSet<&Reference>| !keys.iter().any(|key| of_stack(key).is_none_or(may));
        let Some(keys) = self.state.uploads_with_id(id).into_values().find(is_foreign) else { return Ok(()) };
        let known = keys.into_iter().filter_map(of_stack).find(|upload| self.knows_of(*upload));
        self.need(
            Right::Use,
            known.unwrap_or(Object::All),
            &format_args!("image {image}, which another stack has uploaded"),
        )
    }

    /// Checks the right to an image. It is refused even if a host has the image already, because that host has pulled it
    /// for somebody else. A repository that one of the caller's services has is always allowed.
    pub fn may_pull(self, image: &str) -> Result<(), Rejection> {
        if self.keeps_owners() {
            self.may_read_image(image)?;
        }
        let Ok(image) = image.parse() else { return Ok(()) };
        if self.state.find_upload(&image).is_some() {
            return self.may_use_upload(&image);
        }
        if !self.state.has_login_for(&image) {
            return Ok(());
        }
        let wanted = Repositories::of(&image);
        let is_granted = || {
            let mut grants = self.state.login_grants.iter().filter(|(granted, _)| granted.contain(&wanted));
            grants.any(|(_, stacks)| self.has_grant(Right::Deploy, |own| own.overlap(stacks)))
        };
        let is_deployed = || {
            let is_it = |image: &String| image.parse().is_ok_and(|image| Repositories::of(&image) == wanted);
            let services = self.state.services.values();
            let mut with_it = services.filter(|service| service.all_specs().flat_map(|spec| spec.images()).any(is_it));
            with_it.any(|service| self.has(Right::Deploy, service.into()))
        };
        if !self.confines()
            || !self.is_confined()
            || self.has(Right::Images, Object::All)
            || is_granted()
            || is_deployed()
        {
            return Ok(());
        }
        Err(Rejection::LoginNotGranted { caller: self.caller(), repository: wanted.to_string() })
    }
}
