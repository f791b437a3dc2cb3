//! What a host removes when it has left its cluster.

use futures::future::join_all;
use shoal_common::chain;
use shoal_plan::{Namespace, Ns, World, plan};
use shoal_runtime::ContainerState;
use std::{collections::BTreeSet, fs, io, time::Duration};

use super::{Error, Host};
use crate::{files, floating, proxy, resolver};

/// How long the containers of a leaving host have between the stop signal and SIGKILL.
const LEAVE_GRACE: Duration = Duration::from_secs(10);
/// How often a leaving host tries to clear its kernel. Each round finds only what the one before could not remove.
const CLEARING_ROUNDS: usize = 3;

impl Host {
    /// Ends every container, and removes all of Shoal's state from the kernel. Call it after the host has left its
    /// cluster, when no [`crate::Agent`] runs. A failure does not stop the rest; the error lists all of them.
    pub async fn clear(&self) -> Result<(), Error> {
        let mut failures = Vec::from_iter(floating::release(&self.0.run_dir, &self.0.kernel).await.err());
        proxy::quit(&self.0.run_dir).await;
        proxy::confine::remove_cgroups(&self.0.cgroup_parent);
        // The next cluster must not read the requests of this one.
        let removed =
            fs::remove_dir_all(&self.0.access_log_dir).err().filter(|it| it.kind() != io::ErrorKind::NotFound);
        failures.extend(removed.map(|error| format!("cannot delete the access log: {error}")));
        let run_dir = self.0.run_dir.clone();
        match tokio::task::spawn_blocking(move || resolver::quit(&run_dir)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failures.push(format!("cannot end the resolver: {error}")),
            Err(error) => failures.push(format!("cannot end the resolver: {error}")),
        }
        let removals = self.0.runtime.list().into_iter().map(|c| async move {
            if matches!(c.state, ContainerState::Running { .. })
                && let Err(error) = self.0.runtime.stop(&c.id, LEAVE_GRACE).await
            {
                tracing::warn!(container = c.id, %error, "cannot stop a container; killing it");
            }
            let failed = |why: String| format!("container {}: {why}", c.id);
            crate::unnamed::keep_written(&self.0.runtime, &c.id).await.map_err(failed)?;
            crate::unnamed::remove_container(&self.0.runtime, &c.id).await.map_err(|e| failed(e.to_string()))
        });
        failures.extend(join_all(removals).await.into_iter().filter_map(Result::err));
        let cleared = self.0.kept_logs.clear().await;
        failures.extend(cleared.err().map(|error| format!("cannot delete the logs of ended tasks: {error}")));
        let mirrors = self.0.runtime.keep_mirrors(BTreeSet::new()).await;
        failures.extend(mirrors.err().map(|error| chain(&error)));
        if let Err(error) = files::clear(&self.0.run_dir) {
            failures.push(format!("cannot delete secrets and configs: {error}"));
        }
        failures.extend(self.clear_kernel().await);
        failures.extend(shoal_rt::durable::remove(&self.0.tunnel_key).err().map(|error| chain(&error)));
        failures.extend(self.0.yielded.clear().err().map(|error| chain(&error)));
        if let Err(error) = self.delete_stored_assignment() {
            failures.push(error.to_string());
        }
        if failures.is_empty() { Ok(()) } else { Err(Error::NotCleared(failures)) }
    }

    async fn clear_kernel(&self) -> Vec<String> {
        let host = Namespace { loopback_up: true, ..Namespace::default() };
        let empty = World { namespaces: [(Ns::Host, host.into())].into() };
        let mut failures = Vec::new();
        for _ in 0..CLEARING_ROUNDS {
            let ops = match self.0.kernel.namespaces() {
                Ok(all) => self.0.kernel.observe(&all).await.map(|actual| plan(&empty, &actual, &all)),
                Err(error) => Err(error),
            };
            match ops {
                Ok(ops) if ops.is_empty() => return Vec::new(),
                Ok(ops) => {
                    let failed = self.0.kernel.apply_all(&ops).await;
                    failures = failed.iter().map(|(_, e)| chain(e)).collect();
                }
                Err(error) => failures = vec![chain(&error)],
            }
        }
        failures
    }
}
