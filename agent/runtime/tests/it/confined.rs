//! What a container cannot do to its host and its neighbours: with devices, cgroups, system calls, processes, and
//! attributes of images. Needs root, `ip`, perl and a static busybox.

use crate::common::{Host, busybox, output, root_owned, run, says, supervisor, within};
use rustix::fs::inotify;
use shoal_common::service::{Amount, Resources, TmpfsOptions};
use shoal_runtime::{ContainerConfig, ExecConfig, Mount, MountSource, PIDS_LIMIT_DEFAULT};
use std::{
    collections::BTreeSet,
    io::Cursor,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
};
use tar::EntryType;

fn entry(tar: &mut tar::Builder<Vec<u8>>, path: &str, kind: EntryType, change: impl FnOnce(&mut tar::Header)) {
    let mut header = root_owned();
    header.set_entry_type(kind);
    header.set_size(0);
    change(&mut header);
    tar.append_data(&mut header, path, std::io::empty()).unwrap();
}

fn archive(fill: impl FnOnce(&mut tar::Builder<Vec<u8>>)) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    // Without its end marker, another archive can follow and is read as part of this one.
    fill(&mut tar);
    let mut out = tar.into_inner().unwrap();
    out.truncate(out.len() - 1024);
    out.extend(busybox());
    out
}

#[tokio::test]
async fn device_nodes_from_an_image_or_a_container_cannot_be_opened() {
    let host = Host::new();
    let runtime = host.open().await;
    let image = archive(|tar| {
        for (path, kind, major, minor) in [("kmsg", EntryType::Char, 1, 11), ("disk", EntryType::Block, 254, 0)] {
            entry(tar, path, kind, |header| {
                header.set_device_major(major).unwrap();
                header.set_device_minor(minor).unwrap();
            });
        }
        entry(tar, "pipe", EntryType::Fifo, |header| header.set_mtime(1_000_000_000));
        entry(tar, "old/", EntryType::Directory, |header| header.set_mtime(1_000_000_000));
        entry(tar, "old/new", EntryType::Regular, |header| header.set_mtime(1_500_000_000));
    });
    runtime.images().import(Cursor::new(image), "busybox", vec!["CMD [\"sh\"]".into()]).await.unwrap();
    let mut config = host.container(
        "t1",
        "for node in /kmsg /disk; do (: < $node) 2>&1 | grep -c denied; done; \
         ls -d /pipe; mknod /null c 1 3 && (: < /null) 2>/dev/null && echo opened; \
         mknod /data/null c 1 3 && (: < /data/null) 2>/dev/null && echo opened too; : < /dev/null && echo own; \
         date -u -r /pipe +%s; date -u -r /old +%s; ls -l /etc/mtab | grep -c /proc/mounts",
    );
    config.options.mounts = vec![Mount::new(MountSource::Volume("v".into()), "/data")];
    let said = says(&runtime, config).await;
    assert_eq!(said, ["1", "1", "/pipe", "own", "1000000000", "1000000000", "1"]);
}

/// glibc reads `nsswitch.conf` to learn which libraries to load, and busybox's shell has no use for it.
#[tokio::test]
async fn an_empty_home_becomes_the_users_without_asking_the_images_name_service() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let file = host.dir.path().join("nsswitch.conf");
    std::fs::write(&file, "passwd: files\n").unwrap();
    let watcher = inotify::init(inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC).unwrap();
    inotify::add_watch(&watcher, &file, inotify::WatchFlags::ACCESS).unwrap();
    let was_read = || rustix::io::read(&watcher, &mut [0; 1024]).is_ok();
    let exec = async |script: &str| {
        let args = ["sh", "-c", script].map(String::from).to_vec();
        let config = ExecConfig { args, env: [("HOME".into(), String::new())].into(), ..ExecConfig::default() };
        within(runtime.exec("t1", config).await.unwrap().exit).await.unwrap()
    };

    let mut config = host.container("t1", "exec sleep 1000");
    config.spec.env.insert("HOME".into(), String::new());
    config.options.mounts = vec![Mount::new(MountSource::Bind(file), "/etc/nsswitch.conf")];
    runtime.start(config).await.unwrap();
    assert!(!was_read(), "the start has read it");
    assert_eq!(exec("test $HOME = /root").await, 0);
    assert!(!was_read(), "exec has read it");
    assert_eq!(exec("until grep -q HOME=/root /proc/1/environ; do sleep 0.01; done; cat /etc/nsswitch.conf").await, 0);
    assert!(was_read(), "the watch notices a reader");
    within(runtime.remove("t1")).await.unwrap();
}

/// A container's processes are forks of a supervisor, so the container may get at that program through `/proc/PID/exe`.
#[tokio::test]
async fn every_supervisor_runs_the_installed_file_from_a_read_only_mount() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    runtime.start(host.container("t1", "exec sleep 1000")).await.unwrap();
    let args = ["sleep", "1000"].map(String::from).to_vec();
    let _session = runtime.exec("t1", ExecConfig { args, ..ExecConfig::default() }).await.unwrap();

    let processes = std::fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
    let is_ours = |process: &PathBuf| {
        let line = std::fs::read_to_string(process.join("cmdline")).unwrap_or_default();
        line.contains(&format!("\0supervise\0{}/", host.dir.path().display()))
    };
    let programs = Vec::from_iter(processes.filter(is_ours).map(|process| process.join("exe")));
    // A fork that is about to run `sleep` may be among them.
    let flags = programs.iter().filter(|program| same_file(program, &supervisor())).flat_map(rustix::fs::statvfs);
    let read_only = flags.filter(|mount| mount.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY)).count();
    assert!(read_only >= 2, "{programs:?}");
    within(runtime.remove("t1")).await.unwrap();
}

fn same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    identity(one) == identity(other)
}

#[tokio::test]
async fn a_limit_cannot_be_lifted_from_inside() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let lift = "cd /sys/fs/cgroup; for f in memory/memory.limit_in_bytes pids/pids.max devices/devices.allow \
                memory.max pids.max; do [ ! -e $f ] || { (echo -1 > $f) 2>/dev/null && echo lifted $f; \
                (echo 'a *:* rwm' > $f) 2>/dev/null && echo lifted $f; }; done; \
                for d in . */; do mkdir $d/below 2>/dev/null && echo made in $d; done; \
                cat memory/memory.limit_in_bytes memory.max 2>/dev/null; cat pids/pids.max pids.max 2>/dev/null; true";
    let mut config = host.container("t1", lift);
    let limits = Amount { nano_cpus: 0, memory_bytes: 64 << 20 };
    config.resources = Resources { limits, ..Resources::default() };
    let said = says(&runtime, config).await;
    assert_eq!(said, [(64 << 20).to_string(), PIDS_LIMIT_DEFAULT.to_string()]);
    let script = "cd /sys/fs/cgroup; cat memory/memory.memsw.limit_in_bytes memory.swap.max 2>/dev/null; true";
    let mut swap = host.container("swap", script);
    swap.resources.limits = limits;
    // Version 1 limits the sum of memory and swap.
    let is_v1 = std::path::Path::new("/sys/fs/cgroup/memory").exists();
    assert_eq!(says(&runtime, swap).await, [(if is_v1 { 128 << 20 } else { 64 << 20 }).to_string()]);
    // A mount of the user at this path replaces ours.
    let mut own = host.container("own", "mkdir /sys/fs/cgroup/below && echo made");
    own.options.mounts = vec![Mount::new(MountSource::Tmpfs {}, "/sys/fs/cgroup")];
    assert_eq!(says(&runtime, own).await, ["made"]);
    let mut unlimited = host.container("t2", "cat /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/pids.max 2>/dev/null");
    unlimited.resources.pids_limit = Resources::PIDS_UNLIMITED;
    assert_eq!(says(&runtime, unlimited).await, ["max"]);
}

/// busybox and perl. With perl, a test can make any system call.
fn image_with_perl() -> Vec<u8> {
    let listed = Command::new("ldd").arg("/usr/bin/perl").output().unwrap();
    let text = String::from_utf8(listed.stdout).unwrap();
    let libraries = text.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from);
    archive(|tar| {
        for file in [PathBuf::from("/usr/bin/perl")].into_iter().chain(libraries) {
            let bytes = std::fs::read(&file).unwrap();
            let mut header = root_owned();
            header.set_size(bytes.len() as u64);
            tar.append_data(&mut header, file.strip_prefix("/").unwrap(), bytes.as_slice()).unwrap();
        }
    })
}

/// Makes calls with harmless arguments, by their numbers on x86-64, and prints the errno of each. 0 means no error.
const PROBE: &str = r#"
    $| = 1;
    # Of one that makes a process: the new one ends at once.
    sub spawn { my ($name, $flags) = @_; my $got = syscall(56, $flags, 0, 0, 0, 0); syscall(231, 0) if $got == 0;
                print "$name ", ($got == -1 ? $!+0 : 0), "\n"; }
    sub call { my ($name, @args) = @_; my $got = syscall(shift @args, @args); print "$name ", ($got == -1 ? $!+0 : 0), "\n"; }
    call("getpid", 39); call("epoll_create1", 291, 0); call("eventfd2", 290, 0, 0); call("memfd_create", 319, "x", 0);
    call("pidfd_open", 434, $$, 0); call("close_range", 436, 900, 901, 0); call("clock_adjtime", 305, 0, 0);
    call("accept4", 288, -1, 0, 0, 0); call("epoll_pwait2", 441, -1, 0, 0, 0, 0, 0); call("openat2", 437, -1, 0, 0, 0);
    call("faccessat2", 439, -100, "/", 0, 0); call("statx", 332, -100, "/", 0, 0, 0); call("futex_waitv", 449, 0, 0, 0, 0, 0);
    call("landlock_create_ruleset", 444, 0, 0, 1); call("seccomp", 317, 9, 0, 0);
    call("ptrace", 101, 99, 0, 0, 0); call("chroot", 161, "/"); call("personality", 135, 0xffffffff); call("arch_prctl", 158, 0, 0);
    call("inet", 41, 2, 1, 0); call("unix", 41, 1, 1, 0); call("netlink", 41, 16, 3, 0); spawn("clone", 17);
    call("alg", 41, 38, 5, 0); call("vsock", 41, 40, 1, 0); call("appletalk", 41, 5, 2, 0);
    call("inet_high", 41, 2 + (1 << 32), 1, 0); call("alg_high", 41, 38 + (1 << 32), 5, 0);
    call("vsock_high", 41, 40 + (1 << 32), 1, 0); call("inet_pair", 53, 2, 1, 0, 0); spawn("clone_newns", 0x00020011);
    spawn("clone_newuser", 0x10000011); call("clone3", 435, 0, 0); call("unshare", 272, 0x10000000);
    call("mount", 165, 0, 0, 0, 0, 0); call("setns", 308, -1, 0); call("bpf", 321, 0, 0, 0); call("keyctl", 250, 0, 0, 0);
    call("add_key", 248, 0, 0, 0, 0, 0); call("io_uring_setup", 425, 1, 0); call("userfaultfd", 323, 0);
    call("perf_event_open", 298, 0, 0, 0, 0, 0); call("open_by_handle_at", 304, -1, 0, 0); call("kexec_load", 246, 0, 0, 0, 0);
    call("init_module", 175, 0, 0, 0); call("pidfd_getfd", 438, -1, 0, 0); call("reboot", 169, 0, 0, 0, 0); call("syslog", 103, 10, 0, 0);
    call("swapon", 167, 0, 0); call("open_tree", 428, -1, 0, 0); call("personality_other", 135, 0x0040000); call("newest", 547);
"#;

#[tokio::test]
#[cfg(target_arch = "x86_64")]
async fn docker_allows_the_same_system_calls() {
    const EPERM: i32 = nix::libc::EPERM;
    const ENOSYS: i32 = nix::libc::ENOSYS;
    let answers = |lines: Vec<String>| -> Vec<(String, i32)> {
        let pair = |line: &String| line.split_once(' ').map(|(name, errno)| (name.to_owned(), errno.parse().unwrap()));
        lines.iter().filter_map(pair).collect()
    };
    let host = Host::new();
    let runtime = host.open().await;
    runtime.images().import(Cursor::new(image_with_perl()), "busybox", vec!["CMD [\"sh\"]".into()]).await.unwrap();
    let mut config = host.container("t1", "");
    config.spec.args = ["perl", "-e", PROBE].map(String::from).to_vec();
    let inside = answers(says(&runtime, config.clone()).await);
    // Up to the first call that could change something, this host must return the same errnos.
    let allowed: BTreeSet<&str> = [
        "getpid",
        "epoll_create1",
        "eventfd2",
        "memfd_create",
        "pidfd_open",
        "close_range",
        "clock_adjtime",
        "accept4",
        "epoll_pwait2",
        "openat2",
        "faccessat2",
        "statx",
        "futex_waitv",
        "landlock_create_ruleset",
        "seccomp",
        "ptrace",
        "chroot",
        "personality",
        "arch_prctl",
        "inet",
        "unix",
        "netlink",
        "clone",
    ]
    .into();
    let same = PROBE.split("call(\"alg\"").next().unwrap();
    let outside = Command::new("perl").args(["-e", same]).output().unwrap();
    let outside = answers(String::from_utf8(outside.stdout).unwrap().lines().map(str::to_owned).collect());
    assert_eq!(inside[..outside.len()], outside[..], "what Docker allows is allowed");
    assert_eq!(outside.iter().map(|(name, _)| name.as_str()).collect::<BTreeSet<_>>(), allowed);
    for (name, errno) in &inside[outside.len()..] {
        let unlisted = ["clone3", "personality_other", "newest", "inet_high", "alg_high", "vsock_high", "inet_pair"];
        let expected = if unlisted.contains(&name.as_str()) { ENOSYS } else { EPERM };
        assert_eq!((name, *errno), (name, expected));
    }
    assert_eq!(inside.last().map(|(name, _)| name.as_str()), Some("newest"), "all were asked");

    // A capability allows its own calls, and no others.
    config.options.cap_add = vec!["SYS_ADMIN".into()];
    let admin = answers(says(&runtime, config).await);
    let errno = |name: &str| admin.iter().find(|(own, _)| own == name).unwrap().1;
    assert!(errno("mount") != EPERM && errno("setns") != EPERM && errno("clone_newns") == 0, "{admin:?}");
    assert_eq!((errno("io_uring_setup"), errno("keyctl"), errno("kexec_load")), (EPERM, EPERM, EPERM));
}

/// Common servers and tools work with this allow list.
#[tokio::test]
async fn common_programs_work_with_the_seccomp_filter() {
    let host = Host::new();
    let runtime = host.open().await;
    runtime.images().import(Cursor::new(image_with_perl()), "busybox", vec!["CMD [\"sh\"]".into()]).await.unwrap();
    run("ip", &["-n", &host.name, "link", "set", "lo", "up"]);
    // A server that waits for several clients with epoll and accepts each with accept4; the clients are forked.
    let server = r#"
        my $s = syscall(41, 2, 1, 0); my $a = pack("S n a4 x8", 2, 8080, "\x7f\0\0\1");
        syscall(49, $s, $a, 16) == 0 or die "bind $!"; syscall(50, $s, 16) == 0 or die "listen $!";
        my $e = syscall(291, 0); my $ev = pack("L Q", 1, 7); syscall(233, $e, 1, $s, $ev) == 0 or die "epoll_ctl $!";
        for (1..3) {
            unless (fork) { my $c = syscall(41, 2, 1, 0); syscall(42, $c, $a, 16); my $m = "hi\n"; syscall(1, $c, $m, 3); exit }
            my $b = "\0" x 12; syscall(281, $e, $b, 1, 5000, 0, 8) == 1 or die "epoll_pwait $!";
            my $c = syscall(288, $s, 0, 0, 0); $c >= 0 or die "accept4 $!";
            my $in = "\0" x 3; syscall(0, $c, $in, 3); print "got $in"; wait;
        }
    "#;
    let mut config = host.container("t1", "");
    config.spec.args = ["perl", "-e", server].map(String::from).to_vec();
    assert_eq!(says(&runtime, config).await, ["got hi", "got hi", "got hi"]);
    let tools = "seq 1 3000 | tail -n 1; dd if=/dev/urandom of=/tmp/x bs=1k count=64 2>/dev/null && ls -l /tmp/x | grep -c 65536; \
                 (sleep 0.1; echo slept) & wait; mkdir -p /tmp/a/b && touch /tmp/a/b/c && ls /tmp/a/b; kill -0 $$ && echo alive";
    assert_eq!(says(&runtime, host.container("t2", tools)).await, ["3000", "1", "slept", "c", "alive"]);
}

/// A fork bomb, a container that fills its disk, and a neighbour that must not be affected.
#[tokio::test]
async fn a_fork_bomb_and_a_full_disk_do_not_affect_other_containers() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let mut neighbour = host.container("neighbour", "while read line; do (echo heard $line); done");
    neighbour.options.stdin = true;
    runtime.start(neighbour).await.unwrap();
    let mut session = runtime.attach("neighbour").await.unwrap();

    let mut bomb = host.container("bomb", "f() { f | f & }; f; sleep 1000");
    bomb.resources =
        Resources { limits: Amount { nano_cpus: 250_000_000, memory_bytes: 512 << 20 }, ..Resources::default() };
    bomb.resources.pids_limit = 200;
    runtime.start(bomb).await.unwrap();
    let full = host.container("full", "dd if=/dev/zero of=/disk/x bs=1M 2>/dev/null; echo full; sleep 1000");
    let full = ContainerConfig {
        options: shoal_runtime::Options {
            mounts: vec![Mount {
                tmpfs: TmpfsOptions { size_bytes: Some(8 << 20), ..Default::default() },
                ..Mount::new(MountSource::Tmpfs {}, "/disk")
            }],
            ..Default::default()
        },
        ..full
    };
    runtime.start(full).await.unwrap();
    within(async {
        while runtime.stats("bomb").await.unwrap().pids < 190 || output(&runtime, "full").await != ["full"] {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
    for n in 0..10 {
        use futures::StreamExt as _;
        use tokio::io::AsyncWriteExt as _;
        session.stdin.write_all(format!("{n}\n").as_bytes()).await.unwrap();
        assert_eq!(within(session.output.next()).await.unwrap().1, format!("heard {n}\n"), "the neighbour can fork");
    }
    assert!(runtime.stats("bomb").await.unwrap().pids <= 200);
    for id in ["bomb", "full", "neighbour"] {
        within(runtime.remove(id)).await.unwrap();
    }
    assert!(host.cgroups().iter().all(|c| !c.join("bomb").exists()), "a cgroup is left");
}

/// A pipe stands in for a device, because opening it is harmless.
#[tokio::test]
async fn a_supervisor_opens_no_special_file_of_a_container_and_lends_no_directory() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let pipe = host.dir.path().join("pipe");
    run("mkfifo", &[pipe.to_str().unwrap()]);
    let mut config = host.container("t1", "exec sleep 1000");
    config.options.mounts = vec![Mount::new(MountSource::Bind(pipe.clone()), "/etc/group")];
    config.options.tuning.host.pid = true;
    runtime.start(config).await.unwrap();
    let watcher = inotify::init(inotify::CreateFlags::NONBLOCK | inotify::CreateFlags::CLOEXEC).unwrap();
    inotify::add_watch(&watcher, &pipe, inotify::WatchFlags::OPEN).unwrap();
    let exec = |workdir: Option<&str>| {
        let config =
            ExecConfig { args: vec!["true".into()], workdir: workdir.map(Into::into), ..ExecConfig::default() };
        runtime.exec("t1", config)
    };
    assert_eq!(within(exec(None).await.unwrap().exit).await.unwrap(), 0);
    assert!(rustix::io::read(&watcher, &mut [0; 1024]).is_err(), "exec has opened it");
    let error = exec(Some("/proc/1/root")).await.map(drop).unwrap_err().to_string();
    assert!(error.contains("cannot use the working directory /proc/1/root"), "{error}");
    within(runtime.remove("t1")).await.unwrap();
}

#[tokio::test]
async fn a_container_inherits_neither_the_daemons_umask_nor_its_signals_nor_its_keyring() {
    let host = Host::new();
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o027));
    let runtime = host.open_with_script("trap '' HUP; exec \"$@\"").await;
    runtime.images().import(Cursor::new(busybox()), "busybox", Vec::new()).await.unwrap();
    let mut config = host.container("t1", "");
    config.spec.args =
        ["grep", "-h", "-e", "Umask", "-e", "SigIgn", "-e", "host-of", "/proc/self/status", "/etc/hostname"]
            .map(String::from)
            .to_vec();
    config.spec.user = Some("web".into());
    assert_eq!(says(&runtime, config).await, ["Umask:\t0022", "SigIgn:\t0000000000000000", "host-of-t1"]);

    runtime.images().import(Cursor::new(image_with_perl()), "busybox", Vec::new()).await.unwrap();
    // KEYCTL_GET_KEYRING_ID of the session keyring.
    let ask = format!("perl -e 'print syscall({}, 0, -3, 0), qq(\\n)'", nix::libc::SYS_keyctl);
    let mut keyrings = BTreeSet::new();
    for id in ["t2", "t3"] {
        let mut config = host.container(id, &format!("{ask} > /new; /bin/busybox mv /new /id; exec sleep 1000"));
        config.options.tuning.unconfined = true;
        runtime.start(config).await.unwrap();
        let script = format!("until test -e /id; do sleep 0.01; done; {ask} | grep -Fx -f /id");
        let args = ["sh", "-c", &script].map(String::from).to_vec();
        let session = runtime.exec(id, ExecConfig { args, ..ExecConfig::default() }).await.unwrap();
        let (keyring, _, code) = crate::sessions::whole(session).await;
        assert!(code == 0 && keyrings.insert(keyring.clone()) || keyring == "-1\n", "{keyring}");
        within(runtime.remove(id)).await.unwrap();
    }
}

#[tokio::test]
async fn a_file_keeps_its_capabilities_without_new_privileges_and_no_parent_has_any() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    // The kernel ignores a file's capabilities on a `nosuid` mount, such as the /tmp of Debian 13.
    let disk = crate::full_disk::Disk::new(&host.dir.path().join("programs"), "16m");
    let program = disk.0.join("grep");
    run("cp", &["/bin/busybox", program.to_str().unwrap()]);
    // `cap_net_raw+ep`, as `struct vfs_cap_data` of version 2.
    let net_raw = [0x0200_0001_u32, 1 << 13, 0, 0, 0].map(u32::to_le_bytes).concat();
    rustix::fs::setxattr(&program, "security.capability", &net_raw, rustix::fs::XattrFlags::empty()).unwrap();
    let mut config = host.container("t1", "exec sleep 1000");
    config.spec.user = Some("web".into());
    config.options.mounts = vec![Mount::new(MountSource::Bind(program), "/opt/grep")];
    (config.options.tuning.no_new_privileges, config.options.tuning.init) = (true, true);
    runtime.start(config).await.unwrap();
    for (args, permitted) in [
        (&["/opt/grep", "CapPrm", "/proc/self/status"][..], 0x2000),
        (&["grep", "CapPrm", "/proc/self/status"], 0),
        (&["grep", "CapPrm", "/proc/1/status"], 0),
        (&["sh", "-c", "grep CapPrm /proc/$PPID/status"], 0),
    ] {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        let check = ExecConfig { args, time_limit: Some(crate::common::TIMEOUT), ..ExecConfig::default() };
        let (said, ..) = crate::sessions::whole(runtime.exec("t1", check).await.unwrap()).await;
        assert_eq!(said, format!("CapPrm:\t{permitted:016x}\n"));
    }
    within(runtime.remove("t1")).await.unwrap();
}
