//! Containers that are restarted in place, and what they may have of the host: mounts, volumes, privileges.

use crate::common::{Host, output, within};
use shoal_common::service::TmpfsOptions;
use shoal_runtime::{ContainerConfig, ContainerState, Error, Export, Mount, MountSource, Options, Runtime};
use std::{fs, io::Read as _, path::Path};

async fn run(runtime: &Runtime, config: ContainerConfig) -> (Vec<String>, i32) {
    let id = config.id.clone();
    runtime.start(config).await.unwrap();
    let exit = within(runtime.wait(&id)).await.unwrap();
    (output(runtime, &id).await, exit.code)
}

fn mount(source: MountSource, target: &str, read_only: bool) -> Mount {
    Mount { read_only, ..Mount::new(source, target) }
}

fn volume(name: &str, target: &str) -> Mount {
    mount(MountSource::Volume(name.into()), target, false)
}

fn with(mut config: ContainerConfig, options: Options) -> ContainerConfig {
    config.options = options;
    config
}

#[tokio::test]
async fn a_restarted_container_keeps_its_files_and_its_log() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    for durable in [false, true] {
        let id = format!("t-{durable}");
        let options = || Options { durable, ..Options::default() };
        let config = |script: &str| with(host.container(&id, script), options());
        let (_, code) = run(&runtime, config("echo first; echo kept > /file; exit 4")).await;
        assert_eq!(code, 4);
        let before = runtime.status(&id).unwrap();

        let mut next = config("cat /file /etc/hosts; echo second; exit 5");
        next.hosts = vec!["10.9.9.9\tstranger".into()];
        let (said, code) = run(&runtime, next).await;
        assert_eq!(code, 5);
        assert_eq!(said[..2], ["first", "kept"], "{said:?}");
        assert!(said.contains(&"10.9.9.9\tstranger".to_owned()) && !said.contains(&"10.1.2.3\tfriend".to_owned()));
        assert_eq!(said.last().unwrap(), "second");

        let after = runtime.status(&id).unwrap();
        assert_eq!(before.created_at_ms, after.created_at_ms);
        assert!(before.started_at_ms < after.started_at_ms, "{before:?} {after:?}");
        within(runtime.remove(&id)).await.unwrap();
    }
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(host.dir.path().to_str().unwrap()), "a mount is left");
}

#[tokio::test]
async fn a_failed_restart_keeps_the_last_exit_and_a_running_container_is_not_restarted() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    run(&runtime, host.container("t1", "exit 4")).await;
    let end = runtime.status("t1").unwrap().state;

    let mut config = host.container("t1", "");
    config.spec.args = vec!["/no/such/program".into()];
    let told = runtime.start(config).await.unwrap_err().to_string();
    assert!(told.contains("/no/such/program"), "{told}");
    assert_eq!(runtime.status("t1").unwrap().state, end);
    let missing =
        Options { mounts: vec![mount(MountSource::Bind("/no/path".into()), "/x", true)], ..Options::default() };
    let told = runtime.start(with(host.container("t1", "true"), missing)).await.unwrap_err().to_string();
    assert!(told.contains("/no/path does not exist"), "{told}");
    assert_eq!(runtime.status("t1").unwrap().state, end);
    assert_eq!(host.open().await.status("t1").unwrap().state, end, "another daemon sees the same");
    let mut config = host.container("t1", "true");
    config.spec.image = "other".into();
    assert!(matches!(runtime.start(config).await, Err(Error::OtherImage { .. })));

    runtime.start(host.container("t1", "sleep 1000")).await.unwrap();
    assert!(matches!(runtime.status("t1").unwrap().state, ContainerState::Running { .. }));
    assert!(matches!(runtime.start(host.container("t1", "true")).await, Err(Error::Exists(_))));
    within(runtime.remove("t1")).await.unwrap();
}

#[tokio::test]
async fn the_next_daemon_can_restart_a_container() {
    let host = Host::new();
    let first = host.open_with_busybox().await;
    run(&first, host.container("t1", "echo one > /file; exit 1")).await;
    drop(first);
    let second = host.open().await;
    for n in 2..6 {
        let (said, code) = run(&second, host.container("t1", &format!("cat /file; echo {n} >> /file; exit {n}"))).await;
        assert_eq!(
            (said.last().unwrap().as_str(), code),
            (if n == 2 { "one".into() } else { (n - 1).to_string() }.as_str(), n)
        );
    }
}

#[tokio::test]
async fn read_only_mounts_cannot_be_written() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let (dir, file) = (host.dir.path().join("shared"), host.dir.path().join("file"));
    fs::create_dir(&dir).unwrap();
    fs::write(&file, "hello\n").unwrap();
    let mounts = vec![
        Mount {
            tmpfs: TmpfsOptions { size_bytes: Some(64 << 10), ..TmpfsOptions::default() },
            ..mount(MountSource::Tmpfs {}, "/in/tmp", false)
        },
        mount(MountSource::Bind(dir.clone()), "/rw", false),
        mount(MountSource::Bind(dir.clone()), "/in/ro", true),
        mount(MountSource::Bind(file), "/etc/motd", true),
    ];
    let script = "cat /etc/motd; echo x > /rw/made && echo rw; echo x > /in/ro/made2 || echo ro; \
                  dd if=/dev/zero of=/in/tmp/big bs=1k count=100 || echo full; echo x > /etc/motd || echo ro2";
    let (said, _) = run(&runtime, with(host.container("t1", script), Options { mounts, ..Options::default() })).await;
    for word in ["hello", "rw", "ro", "full", "ro2"] {
        assert!(said.iter().any(|l| l == word), "{word}: {said:?}");
    }
    assert!(dir.join("made").exists() && !dir.join("made2").exists());

    let options = Options { read_only: true, mounts: vec![volume("v", "/data")], ..Options::default() };
    let script = "echo x > /file || echo ro; echo x > /data/file && echo rw; echo x > /dev/shm/x && echo shm";
    let (said, _) = run(&runtime, with(host.container("t2", script), options)).await;
    assert!(["ro", "rw", "shm"].iter().all(|word| said.iter().any(|l| l == word)), "{said:?}");
}

#[tokio::test]
async fn a_new_volume_has_the_images_content_and_outlives_its_containers() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let options = |name: &str| Options { mounts: vec![volume(name, "/etc")], ..Options::default() };
    let script = "grep web: /etc/passwd; ls -ld /etc/passwd; cat /etc/hosts; echo more > /etc/more";
    let (said, _) = run(&runtime, with(host.container("t1", script), options("conf"))).await;
    assert!(said[0].starts_with("web:x:33") && said[1].contains("-rw-r--r--"), "{said:?}");
    assert!(matches!(
        runtime.remove_volume("conf").await,
        Err(Error::VolumeInUse { users, .. }) if users == ["t1"]
    ));
    assert_eq!(runtime.volumes().await.unwrap()[0].used_by, ["t1"]);
    within(runtime.remove("t1")).await.unwrap();

    let (said, _) = run(&runtime, with(host.container("t2", "cat /etc/more"), options("conf"))).await;
    assert_eq!(said, ["more"]);
    within(runtime.remove("t2")).await.unwrap();
    let volumes = host.open().await.volumes().await.unwrap();
    assert_eq!((volumes[0].name.as_str(), volumes[0].used_by.len()), ("conf", 0));
    assert!(Path::new(&volumes[0].path).join("more").exists());
    runtime.remove_volume("conf").await.unwrap();
    assert!(matches!(runtime.remove_volume("conf").await, Err(Error::NoSuchVolume(_))));
    assert!(runtime.volumes().await.unwrap().is_empty());
}

#[tokio::test]
async fn privileges_are_added_and_dropped() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let list = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
    let caps = "grep CapEff /proc/self/status; mount -t tmpfs x /tmp && echo mounted; unshare -n true && echo unshared";
    let options = Options { cap_drop: list(&["ALL"]), cap_add: list(&["chown"]), ..Options::default() };
    let (said, _) = run(&runtime, with(host.container("t1", caps), options)).await;
    assert!(said.contains(&"CapEff:\t0000000000000001".to_owned()), "{said:?}");
    assert!(!said.contains(&"mounted".to_owned()), "{said:?}");

    let mut options = Options { cap_add: list(&["SYS_ADMIN"]), ..Options::default() };
    // As in Docker, the AppArmor profile denies mounts whatever the capabilities are.
    options.tuning.apparmor = Some("unconfined".to_owned());
    let (said, _) = run(&runtime, with(host.container("t2", caps), options)).await;
    assert!(said.contains(&"mounted".to_owned()) && said.contains(&"unshared".to_owned()), "{said:?}");

    let status = fs::read_to_string("/proc/self/status").unwrap();
    let all = status.lines().find(|l| l.starts_with("CapEff")).unwrap().to_owned();
    let options = Options { privileged: true, ..Options::default() };
    let script = "grep -E 'CapEff|Seccomp:' /proc/self/status; mount -o remount,ro /tmp; mount -t tmpfs x /tmp && echo mounted; \
                  ls /dev/kmsg; cat /proc/sys/kernel/panic > /proc/sys/kernel/panic && echo wrote; \
                  mknod /dev/tty77 c 4 77 && echo made";
    let (said, _) = run(&runtime, with(host.container("t3", script), options)).await;
    for word in [&all, "Seccomp:\t0", "mounted", "/dev/kmsg", "wrote", "made"] {
        assert!(said.iter().any(|l| l == word), "{word}: {said:?}");
    }
    let options = Options { cap_add: list(&["FLY"]), ..Options::default() };
    assert!(matches!(runtime.start(with(host.container("t4", "true"), options)).await, Err(Error::Capability(_))));
}

#[tokio::test]
async fn a_custom_stop_signal_is_sent() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let options = Options { stop_signal: Some("USR1".into()), ..Options::default() };
    let script = "trap 'exit 9' USR1; echo ready; while true; do sleep 0.05; done";
    runtime.start(with(host.container("t1", script), options)).await.unwrap();
    within(async {
        while output(&runtime, "t1").await.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!(within(runtime.stop("t1", crate::common::TIMEOUT)).await.unwrap().code, 9);
    let options = Options { stop_signal: Some("NOPE".into()), ..Options::default() };
    assert!(matches!(runtime.start(with(host.container("t2", "true"), options)).await, Err(Error::StopSignal(_))));
}

#[tokio::test]
async fn a_move_never_deletes_what_a_container_has_written_meanwhile() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let write = async |script: &str| {
        let options = Options { mounts: vec![volume("data", "/d")], ..Options::default() };
        assert_eq!(run(&runtime, with(host.container("t1", script), options)).await.1, 0);
        within(runtime.remove("t1")).await.unwrap();
    };
    // The file is larger than a pipe's buffer, so the export waits for its reader.
    write("head -c 1000000 /dev/urandom >/d/large").await;
    let (mut reader, writer) = std::io::pipe().unwrap();
    let exporter = runtime.clone();
    let exported = tokio::spawn(async move { exporter.export_volume("data", Export::Move, writer).await });
    let mut reader =
        tokio::task::spawn_blocking(move || reader.read_exact(&mut [0]).map(|()| reader)).await.unwrap().unwrap();
    write("echo during >/d/a").await;
    std::io::copy(&mut reader, &mut std::io::sink()).unwrap();
    assert!(matches!(exported.await.unwrap(), Err(Error::Export { .. })));

    runtime.export_volume("data", Export::Move, std::io::sink()).await.unwrap();
    write("echo after >/d/b").await;
    assert!(matches!(runtime.remove_moved_volume("data").await, Err(Error::VolumeChanged(_))));

    runtime.export_volume("data", Export::Move, std::io::sink()).await.unwrap();
    runtime.remove_moved_volume("data").await.unwrap();
    assert!(runtime.volumes().await.unwrap().is_empty() && runtime.removed_instances().borrow().is_empty());
}
