//! Allocates VNIs next-fit, so that a removed network's VNI is not reused at once. Otherwise a host could mistake the
//! new network for the old one.

use shoal_common::Vni;

use crate::{
    reply::Rejection,
    state::{NetworkKey, State},
};

impl State {
    pub(crate) fn take_vni(&mut self) -> Result<Vni, Rejection> {
        let start = match self.last_vni {
            Some(last) if last < Vni::LAST => last.get() + 1,
            Some(_) | None => Vni::FIRST.get(),
        };
        let vni = (start..=Vni::LAST.get())
            .chain(Vni::FIRST.get()..start)
            .filter_map(|n| Vni::try_from(n).ok())
            .find(|vni| self.networks.with(NetworkKey::Vni(*vni)).next().is_none())
            .ok_or(Rejection::VniExhausted)?;
        self.last_vni = Some(vni);
        Ok(vni)
    }
}
