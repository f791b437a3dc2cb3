//! Who may name an image that hosts would pull with the cluster's login.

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

impl Rights<'_> {
    /// Checks the right to an image. It is refused even if a host has the image already, because that host has pulled it
    /// for somebody else. A repository that one of the caller's services has is always allowed.
    pub fn may_pull(self, image: &str) -> Result<(), Rejection> {
        let Some(image) = image.parse().ok().filter(|image| self.state.has_login_for(image)) else { return Ok(()) };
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
