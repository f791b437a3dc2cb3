//! What a container has on this host's disk: its record, its root file system, and its `/etc/hosts`.

pub(crate) mod aside;
pub(crate) mod hosts;
pub(crate) mod mount;
pub(crate) mod mountinfo;
pub(crate) mod record;
pub(crate) mod rootfs;
