//! The routes that describe this host. Clients call them first.

use axum::response::{IntoResponse as _, Response};
use shoal_client::state::Membership;
use shoal_docker::{
    system::{Component, Details, HostInfo, Named, Plugins, SystemVersion, architecture},
    text::rfc3339,
    unset,
};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{fs, path::Path, thread};
use tonic::Code;

use super::{Answer, Engine, version::Version};

/// The release of Docker whose API this is. Clients refuse a server by its version, and Shoal's own would look ancient.
const DOCKER_RELEASE: &str = "25.0.0";

impl Engine {
    pub(super) async fn status(&self) -> Answer<pb::StatusReply> {
        Ok(self.client.local().status(pb::StatusRequest {}).await?.into_inner())
    }

    pub(super) async fn ping(&self) -> Answer<Response> {
        let headers =
            [("cache-control", "no-cache, no-store, must-revalidate"), ("swarm", swarm(&self.status().await?))];
        Ok((headers, "OK").into_response())
    }

    pub(super) fn version(&self) -> SystemVersion {
        let details = Details {
            api_version: Version::NEWEST.to_string(),
            min_api_version: Version::OLDEST.to_string(),
            os: "linux",
            arch: architecture(),
            kernel_version: kernel(),
            experimental: None,
            unset: unset::Version::default(),
        };
        let version = format!("{DOCKER_RELEASE}+shoal.{}", shoal_common::VERSION);
        let engine = Component {
            name: "Engine",
            version: version.clone(),
            details: Details { experimental: Some("false"), ..details.clone() },
        };
        SystemVersion { platform: Named { name: "Shoal" }, components: vec![engine], version, details }
    }

    pub(super) async fn info(&self) -> Answer<HostInfo> {
        let status = self.status().await?;
        let cluster = match self.client.control().get_cluster(pb::GetClusterRequest {}).await {
            Ok(reply) => Some(reply.into_inner()),
            // This host is no manager, or the managers have no quorum.
            Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::Unavailable) => None,
            Err(status) => return Err(status.into()),
        };
        Ok(HostInfo {
            info: shoal_docker::swarm::cluster::info(status, cluster),
            cpus: thread::available_parallelism().map_or(1, usize::from),
            mem_total: shoal_agent::HostMemory::read().unwrap_or_default().total_bytes,
            kernel_version: kernel(),
            operating_system: operating_system(&read("/etc/os-release")).to_owned(),
            os_type: "linux",
            architecture: std::env::consts::ARCH,
            system_time: rfc3339(now().0),
            driver: unset::STORAGE,
            plugins: Plugins {
                volume: &["local"],
                network: &["bridge", "host", "macvlan", "null", "overlay"],
                log: &["journald", "json-file", "local", "syslog"],
                authorization: &[],
            },
            cgroup_version: if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() { "2" } else { "1" },
            live_restore_enabled: true,
            warnings: Vec::new(),
            unset: unset::Info::of_shoal(),
        })
    }
}

/// The value of the header `Swarm`, from which Docker's command learns this host's role.
fn swarm(status: &pb::StatusReply) -> &'static str {
    match Membership::of(status) {
        Some(Membership::Active) if status.role() == pb::Role::Manager => "active/manager",
        Some(Membership::Active) => "active/worker",
        Some(Membership::Joining) => "pending",
        Some(Membership::Failed) => "error",
        Some(Membership::Inactive) | None => "inactive",
    }
}

/// Returns an empty text if the file cannot be read, because clients only display these facts.
fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn kernel() -> String {
    read("/proc/sys/kernel/osrelease").trim().to_owned()
}

fn operating_system(os_release: &str) -> &str {
    let name = os_release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.map_or("Linux", |name| name.trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_of_the_host_are_read_from_its_files() {
        assert_eq!(operating_system("ID=debian\nPRETTY_NAME=\"Debian GNU/Linux 12\"\n"), "Debian GNU/Linux 12");
        assert_eq!(operating_system(""), "Linux");
    }

    #[test]
    fn a_client_learns_whether_this_is_a_manager() {
        let status = |state: &str, role: pb::Role| pb::StatusReply {
            state: state.into(),
            role: role.into(),
            ..Default::default()
        };
        for (state, role, word) in [
            ("active", pb::Role::Manager, "active/manager"),
            ("active", pb::Role::Worker, "active/worker"),
            ("inactive", pb::Role::Unspecified, "inactive"),
            ("joining", pb::Role::Unspecified, "pending"),
        ] {
            assert_eq!(swarm(&status(state, role)), word);
        }
    }
}
