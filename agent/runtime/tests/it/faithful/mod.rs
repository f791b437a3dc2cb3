//! The file system of a container equals what containerd and Podman make of the same image, both on overlayfs. Needs root,
//! `ip`, a static busybox, `containerd` and `podman`.
//!
//! `SHOAL_STACKS=1000` compares that many generated images, from the seed `SHOAL_SEED`.

#![allow(clippy::print_stdout, reason = "it prints what it has seen")]

mod listing;
mod peers;
mod stacks;

use crate::common::{Host, busybox, within};
use listing::{Listing, assert_same};
use peers::Peers;
use shoal_runtime::{ContainerState, Runtime};
use stacks::{Entry, Style, archive, layer};
use std::{fs, io::Cursor, path::Path};
use tar::EntryType::{Directory, Link, Regular, Symlink};

/// The files of a running container of the image.
async fn ours(host: &Host, runtime: &Runtime, archive: &[u8]) -> Listing {
    let (name, _) = runtime.images().load(Cursor::new(archive.to_vec())).await.unwrap().remove(0);
    let mut config = host.container("look", "");
    config.spec.image = name.to_string();
    config.spec.entrypoint = Some(vec!["/bin/busybox".into()]);
    config.spec.args = vec!["sleep".into(), "1000".into()];
    let ContainerState::Running { pid, .. } = runtime.start(config).await.unwrap().state else { panic!("it runs") };
    let listing = Listing::of(Path::new(&format!("/proc/{pid}/root/")));
    assert_eq!(listing.ghosts, 0, "whiteouts are listed in {name}");
    within(runtime.remove("look")).await.unwrap();
    listing
}

#[tokio::test]
async fn generated_stacks_of_layers_give_the_files_of_containerd_and_podman() {
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, count) = (number("SHOAL_SEED", 0), number("SHOAL_STACKS", 8));
    let (host, peers, base) = (Host::new(), Peers::start(), busybox());
    let runtime = host.open().await;
    let mut refused = 0;
    for seed in first..first + count {
        let style = if seed % 4 == 0 { Style::Builder } else { Style::Odd };
        let stack = stacks::generate(seed, style);
        let layers: Vec<Vec<u8>> = [base.clone()].into_iter().chain(stack.iter().map(|l| layer(l))).collect();
        let name = format!("localhost/stack:{seed}");
        let archive = archive(&name, &layers);
        let containerd = match peers.containerd(&name, &archive) {
            Err(why) if style == Style::Odd => {
                println!("seed {seed}: {why}");
                refused += 1;
                continue;
            }
            unpacked => unpacked.unwrap(),
        };
        let ours = ours(&host, &runtime, &archive).await;
        let what = |peer| format!("{peer}, SHOAL_SEED={seed}:\n{}", stacks::show(&stack));
        if style == Style::Builder {
            assert_same(&ours, &containerd, &what("containerd"));
            assert_same(&ours, &peers.podman(&name, &archive), &what("Podman"));
        } else {
            // Podman does not look into lower layers for a directory without an entry. No runtime gives such a
            // directory a defined time.
            assert_same(
                &ours.without_times_of_directories(),
                &containerd.without_times_of_directories(),
                &what("containerd"),
            );
        }
    }
    println!("{} stacks are equal; containerd refused {refused}", count - refused);
    assert!(refused <= count / 2, "containerd refused {refused} of {count}");
}

const DOCKERFILE: &str = r#"
FROM scratch AS base
ADD root.tar /
RUN mkdir -p /usr/lib /srv/cache/old /var/mail && /bin/busybox ln -s usr/lib /lib && echo 1 >/lib/one && echo 2 >/srv/cache/old/two

FROM base AS build
RUN mkdir /out && echo program >/out/app && /bin/busybox ln /out/app /out/alias

FROM base
WORKDIR /srv
COPY --from=build --chown=web:web /out /opt/app
COPY --chmod=4755 ping /lib/ping
WORKDIR /srv
RUN set -e; b=/bin/busybox; $b rm -r cache /lib/one; mkdir cache; touch cache/new /tmp/left; $b mkfifo pipe; \
    $b rmdir /var/mail; $b ln -s /srv /var/mail; $b chown 70000:70 /srv; $b chmod 2775 /srv; $b ln /opt/app/app /srv/twin
VOLUME /data
STOPSIGNAL SIGRTMIN+3
"#;

#[tokio::test]
async fn an_image_that_podman_has_built_gives_the_files_of_containerd_and_podman() {
    let (host, peers, context) = (Host::new(), Peers::start(), tempfile::tempdir().unwrap());
    let runtime = host.open().await;
    let capable = Entry { extended: vec![stacks::capability()], ..Entry::new("bin/capable", Regular, "program") };
    let mut root = layer(&[capable]);
    root.truncate(root.len() - 1024);
    root.extend(busybox());
    for (name, content) in [("Dockerfile", DOCKERFILE.as_bytes()), ("root.tar", &root), ("ping", b"ping")] {
        fs::write(context.path().join(name), content).unwrap();
    }
    let name = "localhost/built:1";
    let archive = peers.build(name, context.path());
    let ours = ours(&host, &runtime, &archive).await;
    assert!(ours.files[Path::new("bin/capable")].extended.contains_key("security.capability"));
    assert_same(&ours, &peers.containerd(name, &archive).unwrap(), "containerd");
    assert_same(&ours, &peers.podman(name, &archive), "Podman");
}

/// Returns the output of a script in a container of busybox with these layers on top.
async fn says(host: &Host, runtime: &Runtime, layers: &[&[Entry]], script: &str) -> Vec<String> {
    let layers: Vec<Vec<u8>> = [busybox()].into_iter().chain(layers.iter().map(|entries| layer(entries))).collect();
    runtime.images().load(Cursor::new(archive("busybox:latest", &layers))).await.unwrap();
    crate::common::says(runtime, host.container("look", script)).await
}

#[tokio::test]
async fn an_image_may_repeat_a_layer_and_have_hundreds() {
    let host = Host::new();
    let runtime = host.open().await;
    let (adds, removes) = ([Entry::new("file", Regular, "back")], [Entry::new(".wh.file", Regular, "")]);
    assert_eq!(says(&host, &runtime, &[&[], &adds, &removes, &[], &adds], "cat /file").await, ["back"]);
    let many: Vec<[Entry; 1]> = (0..160).map(|n| [Entry::new(&format!("many/{n}"), Regular, "")]).collect();
    let many: Vec<&[Entry]> = many.iter().map(|layer| &layer[..]).collect();
    assert_eq!(says(&host, &runtime, &many, "ls /many | grep -c .").await, ["160"]);
}

#[tokio::test]
async fn what_an_image_has_at_the_places_of_mounts_is_replaced() {
    let host = Host::new();
    let runtime = host.open().await;
    let in_the_way = [
        Entry::new("etc/resolv.conf", Symlink, "../run/systemd/resolve/stub-resolv.conf"),
        Entry::new("etc/hostname", Symlink, "passwd"),
        Entry::new("etc/hosts", Directory, ""),
        Entry::new("proc", Symlink, "/tmp"),
        Entry::new("sys", Link, "/proc"),
        Entry::new(".wh..dockerenv", Regular, ""),
    ];
    let script = "cat /etc/resolv.conf /etc/hostname; grep -c friend /etc/hosts; grep -c ^root /etc/passwd; \
                  ls -d /.dockerenv /proc/1 /sys/kernel; ls /tmp";
    let said = ["nameserver 127.0.0.11", "host-of-look", "1", "1", "/.dockerenv", "/proc/1", "/sys/kernel"];
    assert_eq!(says(&host, &runtime, &[&in_the_way], script).await, said);
    assert_eq!(says(&host, &runtime, &[], script).await, said);
}

#[tokio::test]
async fn a_directory_without_an_entry_keeps_its_mode_until_the_container_changes_it() {
    let host = Host::new();
    let runtime = host.open().await;
    let script = "/bin/busybox stat -c %a /tmp; /bin/busybox chmod 700 /tmp";
    assert_eq!(says(&host, &runtime, &[&[Entry::new("tmp/x", Regular, "")]], script).await, ["1777"]);
    for _ in 0..2 {
        runtime.start(host.container("twice", script)).await.unwrap();
        within(runtime.wait("twice")).await.unwrap();
    }
    assert_eq!(crate::common::output(&runtime, "twice").await, ["1777", "700"]);
}
