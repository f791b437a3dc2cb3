//! Who may upload an image, and who may name an upload, or an image that hosts would pull with the cluster's login.

use shoal_common::{
    Reference,
    file::FileKind,
    registry::{RegistryName, Repositories},
    user::Right,
};

use super::{Object, Rights};
use crate::{reply::Rejection, state::State};

impl State {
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
fn of_stack(upload: &Reference) -> Option<Object<'_>> {
    upload.short_name().filter(|name| name.contains('_')).map(Object::Named)
}

impl Rights<'_> {
    /// Checks the right to add or remove an upload of this name. Without the grant `images`, one team could replace
    /// `postgres:17` for all.
    pub fn may_upload(self, name: &Reference) -> Result<(), Rejection> {
        match of_stack(name) {
            Some(object) => self.need(Right::Deploy, object, &format_args!("image {name}")),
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
        self.need(Right::Images, Object::All, &format_args!("image {name}, which is in use beyond this user's rights"))
    }

    pub fn knows_upload(self, upload: &Reference) -> bool {
        of_stack(upload).is_none_or(|object| self.knows_of(object))
    }

    pub fn may_use_upload(self, upload: &Reference) -> Result<(), Rejection> {
        let name = upload.short_name().unwrap_or_default();
        of_stack(upload).map_or(Ok(()), |object| self.need(Right::Use, object, &format_args!("image {name}")))
    }

    /// Checks the right to an image. It is refused even if a host has the image already, because that host has pulled it
    /// for somebody else. A repository that one of the caller's services has is always allowed.
    pub fn may_pull(self, image: &str) -> Result<(), Rejection> {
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
