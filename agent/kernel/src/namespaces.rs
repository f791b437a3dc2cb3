//! The network namespaces of this host: where their files are, and which ones are open.

use parking_lot::{Mutex, MutexGuard};
use shoal_common::{LinkName, MacAddr, WorkloadId};
use shoal_plan::Ns;
use shoal_tunnel::PrivateKey;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::runtime;

use crate::{
    error::Error,
    monitor::{Changes, Dirty},
    namespace::Namespace,
    netns,
};

#[derive(Debug)]
pub(crate) struct Namespaces {
    run_dir: PathBuf,
    host_path: PathBuf,
    program: PathBuf,
    pub(crate) key: Mutex<Option<PrivateKey>>,
    runtime: runtime::Handle,
    dirty: Arc<Dirty>,
    host: Arc<Namespace>,
    /// Namespaces that were observed and still exist.
    open: Mutex<BTreeMap<Ns, Arc<Namespace>>>,
    adopted: Mutex<BTreeMap<WorkloadId, Adopted>>,
}

impl Namespaces {
    pub(crate) fn open(run_dir: PathBuf, host_ns: Option<PathBuf>, program: PathBuf) -> Result<Self, Error> {
        let runtime = runtime::Handle::current();
        let dirty = Arc::new(Dirty::default());
        for (path, prepared) in [
            (memory_dir(&run_dir), std::fs::create_dir_all(memory_dir(&run_dir))),
            (tunnel_dir(&run_dir), std::fs::create_dir_all(tunnel_dir(&run_dir))),
            (netns_dir(&run_dir), netns::prepare(&netns_dir(&run_dir))),
        ] {
            prepared.map_err(|source| Error::Prepare { path, source })?;
        }
        let open_host = || -> io::Result<Namespace> {
            let fd = match &host_ns {
                Some(path) => netns::open(path)?.ok_or(io::Error::from(io::ErrorKind::NotFound))?,
                None => netns::own()?,
            };
            Namespace::open(Ns::Host, None, fd, memory(&run_dir, Ns::Host), &dirty, &runtime)
        };
        let host = Arc::new(open_host().map_err(|source| Error::Open { ns: Ns::Host, source })?);
        let host_path = host_ns.unwrap_or_else(|| PathBuf::from("/proc/self/ns/net"));
        Ok(Self {
            run_dir,
            host_path,
            program,
            key: Mutex::default(),
            runtime,
            dirty,
            host,
            open: Mutex::default(),
            adopted: Mutex::default(),
        })
    }

    pub(crate) fn list(&self) -> Result<BTreeSet<Ns>, Error> {
        let path = netns_dir(&self.run_dir);
        let listed = netns::list(&path).map_err(|source| Error::List { path, source })?;
        let ours = listed.iter().filter_map(|(name, _)| name.parse().ok()).filter(|ns| *ns != Ns::Host);
        let guests: Vec<Ns> = self.adopted().keys().copied().map(Ns::Guest).collect();
        Ok(ours.chain([Ns::Host]).chain(guests).collect())
    }

    pub(crate) fn changes(&self) -> Changes {
        Changes(self.dirty.clone())
    }

    pub(crate) fn path(&self, ns: Ns) -> PathBuf {
        match ns {
            Ns::Host => self.host_path.clone(),
            Ns::Guest(guest) => self.adopted().get(&guest).map(|adopted| adopted.path.clone()).unwrap_or_default(),
            Ns::Tunnel | Ns::Mesh | Ns::Trial | Ns::Sandbox(_) | Ns::Task(_) => {
                netns_dir(&self.run_dir).join(ns.to_string())
            }
        }
    }

    /// The namespace, if it exists. Closes the old handle if the file is gone or has become another namespace.
    pub(crate) fn namespace(&self, ns: Ns) -> Result<Option<Arc<Namespace>>, Error> {
        if ns == Ns::Host {
            return Ok(Some(self.host.clone()));
        }
        let failed = |source| Error::Open { ns, source };
        let path = self.path(ns);
        let mut open = self.open.lock();
        let identity = netns::identity(&path).map_err(failed)?.filter(|found| self.is_it(ns, found));
        if let Some(namespace) = open.get(&ns)
            && namespace.identity == identity
        {
            return Ok(Some(namespace.clone()));
        }
        open.remove(&ns);
        if let (Ns::Guest(guest), None) = (ns, identity) {
            self.adopted().remove(&guest);
        }
        let Some(fd) = identity.and_then(|_| netns::open(&path).transpose()).transpose().map_err(failed)? else {
            return Ok(None);
        };
        let namespace = Namespace::open(ns, identity, fd, memory(&self.run_dir, ns), &self.dirty, &self.runtime);
        let namespace = Arc::new(namespace.map_err(failed)?);
        open.insert(ns, namespace.clone());
        Ok(Some(namespace))
    }

    /// The namespace, if it is open. This never opens one again that is being deleted.
    pub(crate) fn opened(&self, ns: Ns) -> Option<Arc<Namespace>> {
        self.open.lock().get(&ns).cloned()
    }

    pub(crate) fn adopted(&self) -> MutexGuard<'_, BTreeMap<WorkloadId, Adopted>> {
        self.adopted.lock()
    }

    /// Whether `found` is the namespace that `ns` stands for. A guest's path may have been reused for another namespace.
    fn is_it(&self, ns: Ns, found: &netns::Identity) -> bool {
        let Ns::Guest(guest) = ns else { return true };
        self.adopted().get(&guest).is_some_and(|adopted| adopted.inode == found.inode())
    }

    pub(crate) fn host(&self) -> &Namespace {
        &self.host
    }

    pub(crate) fn runtime(&self) -> &runtime::Handle {
        &self.runtime
    }

    pub(crate) fn program(&self) -> &Path {
        &self.program
    }

    pub(crate) fn tunnel_key(&self) -> io::Result<PrivateKey> {
        self.key.lock().clone().ok_or_else(|| io::Error::other("this host has no key for its tunnel"))
    }

    /// The path of the control socket of a user-space WireGuard link.
    pub(crate) fn tunnel(&self, link: &LinkName) -> PathBuf {
        tunnel_dir(&self.run_dir).join(link.as_str())
    }

    /// Creates a namespace unless it exists.
    pub(crate) fn create(&self, ns: Ns) -> io::Result<()> {
        if matches!(ns, Ns::Guest(_)) {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the container's runtime has deleted its network namespace",
            ));
        }
        netns::create(&self.path(ns))
    }

    /// Deletes a namespace and closes our handle on it.
    pub(crate) fn delete(&self, ns: Ns) -> io::Result<()> {
        self.open.lock().remove(&ns);
        match ns {
            Ns::Guest(guest) => drop(self.adopted().remove(&guest)),
            Ns::Host | Ns::Tunnel | Ns::Mesh | Ns::Trial | Ns::Sandbox(_) | Ns::Task(_) => {
                netns::delete(&self.path(ns))?
            }
        }
        match std::fs::remove_file(memory(&self.run_dir, ns)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// The namespace of a guest, and our link there.
#[derive(Debug, Clone)]
pub(crate) struct Adopted {
    pub(crate) path: PathBuf,
    /// The inode distinguishes the namespace from a later one with the same path.
    pub(crate) inode: u64,
    pub(crate) link: LinkName,
    /// The MAC address distinguishes our link from a link of the same name that the guest's runtime created.
    pub(crate) mac: MacAddr,
}

fn netns_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("netns")
}

fn tunnel_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("tunnel")
}

fn memory_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("nft")
}

fn memory(run_dir: &Path, ns: Ns) -> PathBuf {
    memory_dir(run_dir).join(ns.to_string())
}
