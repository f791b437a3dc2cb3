//! Containers on a host that has only version 2 of cgroups.

use crate::common::{Host, busybox, ran};
use std::io::Cursor;

#[tokio::test]
async fn the_first_containers_of_a_host_may_start_at_the_same_time() {
    let host = Host::new();
    // Each supervisor sees only version 2. Its mkdir of the parent cgroup is delayed, so that both find none at first.
    let script = format!(
        "export PATH=/usr/sbin:/usr/bin:/sbin:/bin\n\
         exec unshare --mount sh -ec 'umount --recursive --lazy /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup\n\
         exec strace -f -o /dev/null -P /sys/fs/cgroup{} -e inject=/^mkdir:delay_enter=1s \"$@\"' - \"$@\"",
        host.cgroup(),
    );
    let runtime = host.open_with_script(&script).await;
    runtime.images().import(Cursor::new(busybox()), "busybox", Vec::new()).await.unwrap();

    let run = |id| ran(&runtime, host.container(id, "test -e /sys/fs/cgroup/cgroup.controllers"));
    let (first, second) = tokio::join!(run("first"), run("second"));
    assert_eq!([first, second], [(vec![], 0), (vec![], 0)]);
}
