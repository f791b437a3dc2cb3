//! Containers with a lease.

use crate::common::{Host, within};
use shoal_runtime::{BootTime, Error, Mount, MountSource, Runtime};
use std::{fs, path::PathBuf, time::Duration};
use tokio::time::sleep;

const LEASE: Duration = Duration::from_secs(3);

/// A child of the first process writes as fast as it can. The first process writes on its stop signal.
struct Writer(PathBuf);

impl Writer {
    async fn start(host: &Host, runtime: &Runtime) -> Self {
        let file = host.dir.path().join("written");
        fs::write(&file, "").unwrap();
        let script = "trap 'echo stop >> /out; exit' TERM; while :; do echo >> /out; done & wait";
        let mut config = host.container("db", script);
        config.options.mounts.push(Mount::new(MountSource::Bind(file.clone()), "/out"));
        config.options.lease = Some(BootTime::now().after(LEASE));
        runtime.start(config).await.unwrap();
        Self(file)
    }

    fn bytes(&self) -> u64 {
        fs::metadata(&self.0).unwrap().len()
    }

    /// Returns how much it has written once it is frozen.
    async fn frozen(&self, runtime: &Runtime) -> u64 {
        until(|| runtime.is_fenced("db") && runtime.is_paused("db")).await;
        loop {
            let before = self.bytes();
            sleep(Duration::from_millis(300)).await;
            if self.bytes() == before {
                return before;
            }
        }
    }
}

async fn until(holds: impl Fn() -> bool) {
    within(async {
        while !holds() {
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn only_a_renewal_lets_a_frozen_container_write_again() {
    let host = Host::new();
    let writer = Writer::start(&host, &host.open_with_busybox().await).await;
    let runtime = host.open().await;
    let written = within(writer.frozen(&runtime)).await;
    assert!(matches!(runtime.pause("db", false).await, Err(Error::Fenced(_))));
    runtime.renew_lease("db", BootTime::now().after(LEASE / 3)).unwrap();
    until(|| writer.bytes() > written).await;

    let written = within(writer.frozen(&runtime)).await;
    runtime.kill("db", nix::libc::SIGTERM).await.unwrap();
    assert_eq!(within(runtime.stop("db", Duration::from_secs(60))).await.unwrap().code, 137);
    assert_eq!(writer.bytes(), written);
    runtime.remove("db").await.unwrap();
    assert_eq!(fs::read_dir(host.config().run_dir.join("attach")).unwrap().count(), 0);
}

#[tokio::test]
async fn a_container_that_needs_no_lease_any_more_is_thawed_and_stops_in_good_order() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let writer = Writer::start(&host, &runtime).await;
    let written = within(writer.frozen(&runtime)).await;
    runtime.renew_lease("db", BootTime::NEVER).unwrap();
    until(|| writer.bytes() > written).await;
    assert!(runtime.leases().is_empty());
    within(runtime.stop("db", Duration::from_secs(60))).await.unwrap();
    assert!(fs::read_to_string(&writer.0).unwrap().contains("stop"));
}

#[tokio::test]
async fn a_container_does_not_start_after_its_deadline() {
    let host = Host::new();
    let mut config = host.container("db", "true");
    config.options.lease = Some(BootTime::now());
    let refused = host.open_with_busybox().await.start(config).await.unwrap_err().to_string();
    assert!(refused.contains("lease"), "{refused}");
}
