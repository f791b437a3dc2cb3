//! The options of mounts, as a container sees them. Needs root, `ip` and a static busybox.

use crate::common::{Host, busybox, output, root_owned, run, says, within};
use shoal_common::service::{Backing, BindOptions, Propagation, TmpfsOptions, VolumeOptions};
use shoal_runtime::{ContainerConfig, Error, ExecConfig, Mount, MountSource, Options};
use std::{
    ffi::OsStr,
    fs,
    io::Cursor,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::Path,
};

fn with(host: &Host, id: &str, script: &str, mounts: Vec<Mount>) -> ContainerConfig {
    ContainerConfig { options: Options { mounts, ..Options::default() }, ..host.container(id, script) }
}

fn volume(name: &str, target: &str, options: VolumeOptions) -> Mount {
    Mount { volume: options, ..Mount::new(MountSource::Volume(name.into()), target) }
}

fn backed(kind: &str, device: &str, options: &str) -> VolumeOptions {
    let backing = Backing { kind: kind.into(), device: device.into(), options: options.into() };
    VolumeOptions { backing: Some(backing), ..VolumeOptions::default() }
}

#[tokio::test]
async fn a_missing_path_of_the_host_is_named_or_created() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let path = host.dir.path().join("not/there");
    let mut mount = Mount::new(MountSource::Bind(path.clone()), "/data");
    let error = runtime.start(with(&host, "t1", "true", vec![mount.clone()])).await.unwrap_err();
    let text = format!("{} does not exist on this host", path.display());
    assert!(matches!(error, Error::NoMountSource(_)) && error.to_string().starts_with(&text), "{error}");
    mount.bind.create_source = true;
    says(&runtime, with(&host, "t1", "echo hello > /data/file", vec![mount])).await;
    assert_eq!(fs::read_to_string(path.join("file")).unwrap(), "hello\n");
}

#[tokio::test]
async fn a_container_may_get_a_part_of_a_volume_and_nothing_of_its_host() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let whole = |options| vec![volume("v", "/data", options)];
    let script = "mkdir -p /data/a/b; echo inner > /data/a/b/file; cat /bin/busybox > /data/x; \
                  /bin/busybox ln -s /etc /data/out";
    says(&runtime, with(&host, "t1", script, whole(VolumeOptions::default()))).await;
    let part = |subpath: &str| whole(VolumeOptions { subpath: subpath.into(), ..VolumeOptions::default() });
    assert_eq!(says(&runtime, with(&host, "t2", "ls /data; cat /data/file", part("a/b"))).await, ["file", "inner"]);
    assert_eq!(says(&runtime, with(&host, "t3", "cat /data", part("a/b/file"))).await, ["inner"]);
    // Inside the volume, the link leads to the volume's own /etc.
    for missing in ["out", "a/none"] {
        let error = runtime.start(with(&host, "t4", "ls /data", part(missing))).await.unwrap_err().to_string();
        assert!(
            error.contains(&format!("cannot mount {missing} of volume v at /data: No such file")),
            "{missing}: {error}"
        );
    }
}

#[tokio::test]
async fn a_labelled_mount_creates_its_part_for_its_user_and_only_inside_the_volume() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let part = |subpath: &str, target| {
        let mut labels = Default::default();
        shoal_common::setting::CREATE_SUBPATH.turn_on(&mut labels);
        volume("v", target, VolumeOptions { subpath: subpath.into(), labels, ..VolumeOptions::default() })
    };
    let as_user = |id: &str, script: &str, mounts| {
        let mut config = with(&host, id, script, mounts);
        config.spec.user = Some("1000".to_owned());
        config
    };
    // A reader comes first, and needs a mount point in its read-only directory.
    let mounts =
        vec![Mount { read_only: true, ..part("a/b", "/data") }, volume("w", "/data/w", VolumeOptions::default())];
    assert_eq!(says(&runtime, with(&host, "t1", "ls /data", mounts)).await, ["w"]);
    says(&runtime, as_user("t2", "echo inner > /data/file", vec![part("a/b", "/data")])).await;
    let script = format!("/bin/busybox ln -s {} /data/out && cat /data/a/b/file", host.dir.path().display());
    assert_eq!(says(&runtime, as_user("t3", &script, vec![part("", "/data")])).await, ["inner"]);
    runtime.start(with(&host, "t4", "true", vec![part("out/escaped", "/data")])).await.unwrap_err();
    assert!(!host.dir.path().join("escaped").exists());
}

#[tokio::test]
async fn a_volume_can_be_a_file_system_of_its_own() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let shared = host.dir.path().join("shared");
    fs::create_dir(&shared).unwrap();
    let bind = || vec![volume("bound", "/etc", backed("none", shared.to_str().unwrap(), "bind"))];
    let said = says(&runtime, with(&host, "t1", "grep -c web: /etc/passwd; echo x > /etc/new", bind())).await;
    assert_eq!(said, ["1"], "a new volume has the image's files");
    assert!(shared.join("new").exists() && shared.join("passwd").exists());
    let read_only = vec![volume("still", "/data", backed("none", shared.to_str().unwrap(), "bind,ro"))];
    assert_eq!(
        says(&runtime, with(&host, "t2", "(echo x > /data/y) 2>/dev/null || cat /data/new", read_only)).await,
        ["x"]
    );

    let memory = || vec![volume("memory", "/data", backed("tmpfs", "tmpfs", "size=64k,mode=700"))];
    runtime.start(with(&host, "t3", "echo shared > /data/file; sleep 1000", memory())).await.unwrap();
    let script = "until test -e /data/file; do sleep 0.05; done; cat /data/file; mount | grep ' /data ' | grep -c size=64k; \
                  dd if=/dev/zero of=/data/big bs=1k count=100 2>/dev/null || echo full";
    assert_eq!(says(&runtime, with(&host, "t4", script, memory())).await, ["shared", "1", "full"]);
    within(runtime.remove("t3")).await.unwrap();

    let none = vec![volume("gone", "/data", backed("none", "/no/such/path", "bind"))];
    let error = runtime.start(with(&host, "t5", "true", none)).await.unwrap_err().to_string();
    assert!(error.contains("cannot mount none /no/such/path for volume gone: No such file"), "{error}");
    let other = vec![volume("bound", "/data", backed("nfs", "nas:/data", ""))];
    let error = runtime.start(with(&host, "t6", "true", other)).await.unwrap_err().to_string();
    assert!(error.starts_with("volume bound exists on this host with other options"), "{error}");
    let there: Vec<String> = runtime.volumes().await.unwrap().into_iter().map(|volume| volume.name).collect();
    assert_eq!(there, ["bound", "memory", "still"], "a container that never ran leaves no new volume");
    for name in there {
        runtime.remove_volume(&name).await.unwrap();
    }
    assert!(shared.join("new").exists(), "only the volume is removed, and not what it shows");
}

#[tokio::test]
async fn what_the_host_mounts_later_is_seen_unless_the_mount_is_private() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let dir = host.dir.path().join("outer");
    fs::create_dir_all(dir.join("inner")).unwrap();
    // The directory is a separate mount, as on hosts whose root has shared propagation.
    let (outer, inner) = (dir.to_str().unwrap(), dir.join("inner"));
    run("mount", &["--bind", outer, outer]);
    run("mount", &["--make-shared", outer]);
    let script = "until test -e /data/go; do sleep 0.05; done; ls /data/inner; echo done";
    for (id, propagation) in [("private", Propagation::Private), ("slave", Propagation::Slave)] {
        let bind = BindOptions { propagation, ..BindOptions::default() };
        let mount = Mount { bind, ..Mount::new(MountSource::Bind(dir.clone()), "/data") };
        runtime.start(with(&host, id, script, vec![mount])).await.unwrap();
    }
    run("mount", &["-t", "tmpfs", "later", inner.to_str().unwrap()]);
    fs::write(inner.join("news"), "").unwrap();
    fs::write(dir.join("go"), "").unwrap();
    let mut said = Vec::new();
    for id in ["private", "slave"] {
        within(runtime.wait(id)).await.unwrap();
        said.push(output(&runtime, id).await);
        runtime.remove(id).await.unwrap();
    }
    run("umount", &["-R", outer]);
    assert_eq!(said, [vec!["done"], vec!["news", "done"]]);
}

#[tokio::test]
async fn memory_has_a_mode_an_owner_and_perhaps_programs() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let tmpfs = |target: &str, exec| Mount {
        tmpfs: TmpfsOptions { mode: Some(0o750), uid: Some(33), gid: Some(34), exec, size_bytes: None },
        ..Mount::new(MountSource::Tmpfs {}, target)
    };
    let script = "ls -ldn /a | grep -c 'drwxr-x---.* 33 *34'; for d in /a /b; do cat /bin/busybox > $d/echo; \
                  /bin/busybox chmod 755 $d/echo; $d/echo $d 2>/dev/null; done; true";
    let said = says(&runtime, with(&host, "t1", script, vec![tmpfs("/a", false), tmpfs("/b", true)])).await;
    assert_eq!(said, ["1", "/b"]);
}

#[tokio::test]
async fn a_directory_of_its_own_ends_with_the_container() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let mut config = host.container("t1", "ls /etc/passwd; echo x > /etc/new; ls /etc/new");
    config.options = Options { own_volumes: vec!["/etc".into()], read_only: true, ..Options::default() };
    assert_eq!(says(&runtime, config).await, ["/etc/passwd", "/etc/new"]);
    assert!(runtime.volumes().await.unwrap().is_empty());
}

fn bind(source: &Path, target: &str) -> Mount {
    Mount::new(MountSource::Bind(source.to_owned()), target)
}

#[tokio::test]
async fn a_mounted_dev_stays_as_it_is_and_terminals_work() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let dev = crate::full_disk::Disk::new(&host.dir.path().join("dev"), "1m");
    let copy = format!(
        "cd {} && cp -a /dev/null /dev/ptmx /dev/stdin . && mkdir pts net && cp -a /dev/zero net",
        dev.0.display()
    );
    run("sh", &["-c", &copy]);
    let inodes =
        || Vec::from_iter(fs::read_dir(&dev.0).unwrap().flatten().map(|it| (it.path(), it.metadata().unwrap().ino())));
    let before = inodes();

    let mut config = with(&host, "t1", "exec sleep 1000", vec![bind(&dev.0, "/dev")]);
    config.options.tty = true;
    runtime.start(config).await.unwrap();
    let args = ["sh", "-c", "test -c /dev/net/zero && tty | grep /dev/pts/"].map(String::from).to_vec();
    let session = runtime.exec("t1", ExecConfig { args, tty: true, ..ExecConfig::default() }).await.unwrap();
    assert_eq!(crate::sessions::whole(session).await.2, 0);
    within(runtime.remove("t1")).await.unwrap();

    let log = host.dir.path().join("log");
    fs::write(&log, "mounted\n").unwrap();
    let mounts = vec![bind(&dev.0.join("net"), "/dev/net"), bind(&log, "/dev/stderr")];
    let script = "test -c /dev/net/zero && cat /dev/stderr > /dev/stdout; /bin/busybox stat -c %a /dev/dri";
    let mut config = with(&host, "t2", script, mounts);
    config.options.tuning.devices =
        ["/dev/zero:/dev/net/zero", "/dev/zero:/dev/dri/card"].map(|it| it.parse().unwrap()).into();
    assert_eq!(says(&runtime, config).await, ["mounted", "755"]);
    assert_eq!(inodes(), before);
}

#[tokio::test]
async fn mount_points_and_the_working_directory_are_created_inside_the_root() {
    let host = Host::new();
    let runtime = host.open().await;
    let (app, zone, outside) =
        (host.dir.path().join("app"), host.dir.path().join("zone"), host.dir.path().join("outside"));
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = root_owned();
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_size(0);
    tar.append_link(&mut header, "etc/localtime", outside.join("UTC")).unwrap();
    let image = [tar.get_ref().clone(), busybox()].concat();
    runtime.images().import(Cursor::new(image), "busybox", Vec::new()).await.unwrap();
    fs::create_dir(&app).and_then(|()| fs::write(&zone, "zone\n")).unwrap();

    let mounts = vec![Mount { read_only: true, ..bind(&zone, "/etc/localtime") }, bind(&app, "/app")];
    let mut config = with(&host, "t1", "cat /etc/localtime; pwd; touch /x 2>/dev/null || echo read-only", mounts);
    (config.spec.workdir, config.spec.user, config.options.read_only) =
        (Some("/app/work".into()), Some("web".into()), true);
    assert_eq!(says(&runtime, config).await, ["zone", "/app/work", "read-only"]);
    assert!(!outside.exists() && app.join("work").metadata().unwrap().uid() == 0);

    let read_only = Mount { read_only: true, ..bind(&app, "/app") };
    for (mounts, why) in [
        (vec![bind(&app, "/etc/passwd")], "app at /etc/passwd: a directory cannot be mounted on a file"),
        (vec![bind(&zone, "/tmp")], "zone at /tmp: a file cannot be mounted on a directory"),
        (vec![read_only, bind(&zone, "/app/new")], "zone at /app/new: cannot create the mount point: Read-only"),
    ] {
        let error = runtime.start(with(&host, "t2", "true", mounts)).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn mounts_hide_neither_the_protected_paths_nor_the_names_and_may_give_a_home() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let (sys, passwd) = (host.dir.path().join("sys"), host.dir.path().join("passwd"));
    fs::create_dir_all(sys.join("firmware/table")).and_then(|()| fs::write(&passwd, "me:x:7:7::/home/me:\n")).unwrap();
    let mounts = vec![bind(&sys, "/sys"), volume("v", "/etc", VolumeOptions::default()), bind(&passwd, "/etc/passwd")];
    let mut config = with(&host, "t1", "ls /sys; ls /sys/firmware; cat /etc/hostname; echo $HOME", mounts);
    config.spec.user = Some("7".into());
    assert_eq!(says(&runtime, config).await, ["firmware", "host-of-t1", "/home/me"]);
    let below = vec![bind(&sys, "/sys/firmware/acpi")];
    assert_eq!(says(&runtime, with(&host, "t2", "ls /sys/firmware; echo none", below)).await, ["none"]);
}

#[tokio::test]
async fn a_mount_point_of_the_host_need_not_be_utf8() {
    let host = Host::new();
    let odd = host.dir.path().join(OsStr::from_bytes(b"caf\xe9"));
    fs::create_dir(&odd).unwrap();
    // Only the supervisors see the mount, so that it disturbs no other test.
    let mount = format!("mount -t tmpfs odd {}/caf?; exec \"$@\"", host.dir.path().display());
    let script = format!("export PATH=/usr/sbin:/usr/bin:/sbin:/bin\nexec unshare --mount sh -ec '{mount}' - \"$@\"");
    let runtime = host.open_with_script(&script).await;
    runtime.images().import(Cursor::new(busybox()), "busybox", Vec::new()).await.unwrap();
    runtime.start(host.container("t1", "exec sleep 1000")).await.unwrap();
    let session = runtime.exec("t1", ExecConfig { args: vec!["true".into()], ..ExecConfig::default() }).await.unwrap();
    assert_eq!(within(session.exit).await.unwrap(), 0);
    within(runtime.remove("t1")).await.unwrap();
}
