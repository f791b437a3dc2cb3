//! Containers on a host that has only version 2 of cgroups.

use crate::common::{Host, busybox, ran, supervisor};
use shoal_runtime::{Runtime, RuntimeConfig};
use std::{fs, io::Cursor, os::unix::fs::PermissionsExt as _};

#[tokio::test]
async fn the_first_containers_of_a_host_may_start_at_the_same_time() {
    let host = Host::new();
    // Each supervisor sees only version 2. Its mkdir of the parent cgroup is delayed, so that both find none at first.
    let script = format!(
        "#!/bin/sh\nexport PATH=/usr/sbin:/usr/bin:/sbin:/bin\n\
         exec unshare --mount sh -ec 'umount --recursive --lazy /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup\n\
         exec strace -f -o /dev/null -P /sys/fs/cgroup{} -e inject=/^mkdir:delay_enter=1s \"$@\"' - {} \"$@\"\n",
        host.cgroup(),
        supervisor().display()
    );
    let supervisor = host.dir.path().join("supervisor");
    fs::write(&supervisor, script).unwrap();
    fs::set_permissions(&supervisor, fs::Permissions::from_mode(0o755)).unwrap();
    let runtime = Runtime::open(RuntimeConfig { supervisor: supervisor.into(), ..host.config() }).await.unwrap();
    runtime.images().import(Cursor::new(busybox()), "busybox", Vec::new()).await.unwrap();

    let run = |id| ran(&runtime, host.container(id, "test -e /sys/fs/cgroup/cgroup.controllers"));
    let (first, second) = tokio::join!(run("first"), run("second"));
    assert_eq!([first, second], [(vec![], 0), (vec![], 0)]);
}
