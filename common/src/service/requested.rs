//! A service as a user asks for it. Flags and stack files begin with the same defaults here.

use super::{ContainerSpec, Job, Mode, NetworkAttachment, RestartCondition, RestartPolicy, ServiceSpec, UpdatePolicy};
use crate::{Invalid, Name};

/// The name that stands for the network of each task's host.
pub const HOST_NETWORK: &str = "host";
/// The name that stands for no network at all.
pub const NO_NETWORK: &str = "none";

impl ServiceSpec<String> {
    pub fn new(name: Name, image: String, mode: Mode, is_job: bool) -> Self {
        let restart = RestartPolicy::default();
        Self {
            name,
            labels: Default::default(),
            mode,
            endpoint_mode: Default::default(),
            networks: Vec::new(),
            container: ContainerSpec::new(image),
            resources: Default::default(),
            restart: if is_job { RestartPolicy { condition: RestartCondition::None, ..restart } } else { restart },
            placement: Default::default(),
            update: UpdatePolicy::default(),
            publish: Vec::new(),
            sidecars: Vec::new(),
            forced: 0,
            rollback: UpdatePolicy::default(),
            job: is_job.then(Job::default),
            generic: Default::default(),
            allowed: Default::default(),
            resolve_early: false,
            routes: Vec::new(),
            snapshots: Default::default(),
        }
    }

    /// Adds a network. `host` and `none` are no objects of the cluster, so they become settings of the container.
    pub fn join(&mut self, attachment: NetworkAttachment<String>) {
        match attachment.network.as_str() {
            HOST_NETWORK => self.container.tuning.host.network = true,
            NO_NETWORK => self.container.tuning.has_no_network = true,
            _ => self.networks.push(attachment),
        }
    }

    pub fn leave(&mut self, network: &str) {
        self.container.tuning.host.network &= network != HOST_NETWORK;
        self.container.tuning.has_no_network &= network != NO_NETWORK;
        self.networks.retain(|attachment| attachment.network != network);
    }

    /// Returns this spec with the names of its networks resolved to ids.
    pub fn resolved<N: PartialEq, E: From<Invalid>>(
        self,
        resolve: impl Fn(&str) -> Result<N, E>,
    ) -> Result<ServiceSpec<N>, E> {
        let mut networks: Vec<NetworkAttachment<N>> = Vec::new();
        for (n, NetworkAttachment { network: name, aliases, fixed }) in self.networks.into_iter().enumerate() {
            let network = resolve(&name)?;
            if networks.iter().any(|other| other.network == network) {
                return Err(
                    Invalid::because(format!("networks[{n}].network"), name, "this network is given twice").into()
                );
            }
            networks.push(NetworkAttachment { network, aliases, fixed });
        }
        Ok(ServiceSpec {
            name: self.name,
            labels: self.labels,
            mode: self.mode,
            endpoint_mode: self.endpoint_mode,
            networks,
            container: self.container,
            resources: self.resources,
            restart: self.restart,
            placement: self.placement,
            update: self.update,
            publish: self.publish,
            sidecars: self.sidecars,
            forced: self.forced,
            rollback: self.rollback,
            job: self.job,
            generic: self.generic,
            allowed: self.allowed,
            resolve_early: self.resolve_early,
            routes: self.routes,
            snapshots: self.snapshots,
        })
    }
}
