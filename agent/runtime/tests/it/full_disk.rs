//! A container fills the disk. Its exit status is still recorded, and lost output is reported.

use crate::common::{Host, busybox, run, within};

pub(crate) struct Disk(pub(crate) std::path::PathBuf);

impl Disk {
    pub(crate) fn new(at: &std::path::Path, size: &str) -> Self {
        std::fs::create_dir_all(at).unwrap();
        run("mount", &["-t", "tmpfs", "-o", &format!("size={size}"), "shoal-test", at.to_str().unwrap()]);
        Self(at.to_owned())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").args(["-l", self.0.to_str().unwrap()]).status();
    }
}

#[tokio::test]
async fn the_exit_code_is_recorded_on_a_full_disk() {
    let host = Host::new();
    let disk = Disk::new(&host.config().data_dir, "16m");
    let runtime = host.open_with_busybox().await;
    let fill = "dd if=/dev/zero of=/x bs=4k 2>/dev/null; dd if=/dev/zero of=/y bs=1 2>/dev/null; seq 1 2000; exit 7";
    let mut job = host.container("t1", fill);
    job.options.durable = true;
    runtime.start(job).await.unwrap();
    let exit = within(runtime.wait("t1")).await.unwrap();
    assert_eq!((exit.code, exit.reason), (7, None));
    // The next daemon reads the same.
    drop(runtime);
    let runtime = host.open().await;
    let exit = within(runtime.wait("t1")).await.unwrap();
    assert_eq!((exit.code, exit.reason), (7, None));
    within(runtime.remove("t1")).await.unwrap();
    drop(disk);
}

#[tokio::test]
async fn an_image_without_enough_disk_space_is_refused() {
    let host = Host::new();
    let disk = Disk::new(&host.config().data_dir, "4m");
    let runtime = host.open().await;
    let big = {
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = crate::common::root_owned();
        let bytes = vec![7; 8 << 20];
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, "big", bytes.as_slice()).unwrap();
        tar.into_inner().unwrap()
    };
    let refused = runtime.images().import(std::io::Cursor::new(big), "big", vec![]).await.unwrap_err();
    let mut said = refused.to_string();
    let mut next = std::error::Error::source(&refused);
    while let Some(cause) = next {
        said = format!("{said}: {cause}");
        next = cause.source();
    }
    assert!(said.contains("No space left") || said.contains("are free"), "{said}");
    // Nothing of it is left.
    assert_eq!(std::fs::read_dir(host.config().data_dir.join("images/tmp")).unwrap().count(), 0);
    runtime.images().import(std::io::Cursor::new(busybox()), "busybox", vec![]).await.unwrap();
    drop(disk);
}

#[tokio::test]
async fn images_can_be_removed_from_a_disk_without_a_free_byte() {
    let host = Host::new();
    let disk = Disk::new(&host.config().data_dir, "8m");
    let runtime = host.open_with_busybox().await;
    std::fs::write(disk.0.join("filler"), vec![1; 8 << 20]).unwrap_err();
    assert_eq!(runtime.images().space().unwrap().free_bytes, 0);
    let images = runtime.stored_images().await.unwrap();
    assert_eq!(runtime.remove_unused_images(images, Vec::new).await.unwrap().len(), 1);
    assert!(!runtime.images().space().unwrap().is_exhausted());
}

#[tokio::test]
async fn exec_and_health_checks_work_on_a_full_disk() {
    let host = Host::new();
    let disk = Disk::new(&host.config().data_dir, "8m");
    let runtime = host.open_with_busybox().await;
    runtime.start(host.container("t1", "exec sleep 1000")).await.unwrap();
    std::fs::write(disk.0.join("filler"), vec![1; 8 << 20]).unwrap_err();
    for (tty, time_limit) in [(true, None), (false, Some(crate::common::TIMEOUT))] {
        let config = shoal_runtime::ExecConfig { args: vec!["true".into()], tty, time_limit, ..Default::default() };
        assert_eq!(crate::sessions::whole(runtime.exec("t1", config).await.unwrap()).await.2, 0);
    }
    within(runtime.remove("t1")).await.unwrap();
}
