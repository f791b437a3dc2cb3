//! The law of marks: whatever happens, a mark in a writable mount is there, or its task waits and says why, or the user was
//! told beforehand that this path is thrown away.

mod postgres;
mod unnamed;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use shoal_common::writable::MountKind;
use shoal_tests::{Lab, Shape, Storage, eventually, in_lab};
use std::{collections::BTreeSet, fs, path::PathBuf, process::Command, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
const SHAPE: Shape = Shape { managers: 1, workers: 2 };

/// Runs a line of the shell in the directory that all hosts share, and returns all that it prints.
fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-c", &format!("cd '{}' && {{ {line}; }} 2>&1", lab.dir("m1")?.display())])?.success()
}

fn destroy(lab: &Lab, host: &str) -> anyhow::Result<()> {
    lab.lab(["power-off", host])?.success()?;
    fs::remove_dir_all(lab.data(host)?)?;
    Ok(fs::create_dir(lab.data(host)?)?)
}

/// A loop device with an empty file system.
struct Device(String);

impl Device {
    fn new(file: PathBuf) -> anyhow::Result<Self> {
        let script = r#"truncate -s 16M "$0" && mkfs.ext4 -q "$0" && losetup --find --show "$0""#;
        let said = Command::new("sh").args(["-c", script]).arg(file).output()?;
        ensure!(said.status.success(), "{said:?}");
        Ok(Self(String::from_utf8(said.stdout)?.trim().to_owned()))
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        // The kernel detaches a device that is in use once it is free.
        let _ = Command::new("losetup").args(["--detach", &self.0]).status();
    }
}

/// A stack with a service for each kind of mount, whose mark is the file `/d/mark`.
struct Marks<'l> {
    lab: &'l Lab,
    device: Device,
    /// What the names of the services end with.
    suffix: &'static str,
    /// The kinds that the user was told are thrown away.
    told: BTreeSet<MountKind>,
}

impl Marks<'_> {
    fn sh(&self, line: &str) -> anyhow::Result<String> {
        sh(self.lab, "m1", line)
    }

    fn service(&self, kind: MountKind) -> String {
        format!("marks_{}{}", kind.as_str(), self.suffix)
    }

    fn up(&self, release: u32) -> anyhow::Result<String> {
        let dir = self.lab.dir("m1")?;
        let mut file = "services:\n".to_owned();
        for kind in MountKind::ALL {
            let keys = match kind {
                MountKind::Volume => "image: box, volumes: ['rows:/d'], x-shoal-snapshots: {every: 1h}".to_owned(),
                MountKind::Unnamed => "image: declares, x-shoal-snapshots: {every: 1h}".to_owned(),
                MountKind::Device => "image: box, volumes: ['device:/d']".to_owned(),
                MountKind::Directory => "image: box, volumes: ['/run/disk:/d']".to_owned(),
                MountKind::Network => format!(
                    "image: box, volumes: [{{type: bind, source: '{}/nas', target: /d, bind: {{x-shoal-data: shared}}}}]",
                    dir.display()
                ),
                MountKind::System => "image: box, volumes: ['/run/file:/d/mark']".to_owned(),
                MountKind::Memory => "image: box, tmpfs: [/d]".to_owned(),
            };
            let deploy = "{update_config: {monitor: 0s}, restart_policy: {delay: 0s}}";
            let name = format!("{}{}", kind.as_str(), self.suffix);
            file += &format!("  {name}: {{{keys}, command: idle, environment: [R={release}], deploy: {deploy}}}\n");
        }
        file += &format!("volumes: {{rows: , device: {{driver_opts: {{type: ext4, device: {}}}}}}}\n", self.device.0);
        fs::write(dir.join("compose.yaml"), file)?;
        self.sh("shoal up -p marks --prune --resolve-image never")
    }

    /// Gives a host that has booted its paths. All hosts have the directory on which only w1 has a disk.
    fn prepare(&self, host: &str) -> anyhow::Result<()> {
        sh(self.lab, host, "mkdir -p /run/disk nas disk; touch /run/file").map(drop)
    }

    fn mount_disk(&self) -> anyhow::Result<()> {
        sh(self.lab, "w1", "mount --bind disk /run/disk").map(drop)
    }

    /// The newest task of a kind: its id, its state and its message.
    fn task(&self, kind: MountKind) -> anyhow::Result<String> {
        let format = "{{.ID}} {{.CurrentState}} {{.Error}}";
        let all = self.sh(&format!("shoal service ps --no-trunc {} --format '{format}'", self.service(kind)))?;
        Ok(all.lines().next().context("a task")?.to_owned())
    }

    fn mark(&self, kind: MountKind) -> anyhow::Result<String> {
        self.sh(&format!("shoal exec {}.1 sh -c 'cat /d/mark 2>/dev/null; true'", self.service(kind)))
    }

    /// Lets something happen, and judges each kind afterwards. `waiting` are the kinds whose tasks cannot run then.
    fn after(
        &self,
        what: &str,
        waiting: &[MountKind],
        happen: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let ids = MountKind::ALL.map(|kind| self.task(kind).ok().and_then(|it| Some(it.split_once(' ')?.0.to_owned())));
        happen().context(what.to_owned())?;
        for (kind, before) in MountKind::ALL.into_iter().zip(ids) {
            let found = eventually(&format!("{kind:?} after {what}"), SETTLE_TIMEOUT, || {
                let task = self.task(kind)?;
                let is_new = before.as_ref().is_none_or(|id| !task.starts_with(&format!("{id} ")));
                match (task.contains(" Running") && is_new, waiting.contains(&kind)) {
                    (true, _) => self.mark(kind).map(Some),
                    (false, true) if task.contains("wait") => Ok(None),
                    (false, _) => bail!("{task}"),
                }
            })?;
            let is_lawful = found.as_ref().is_none_or(|mark| mark == "mark\n" || self.told.contains(&kind));
            ensure!(is_lawful, "after {what}, {kind:?} runs without its mark: {}", self.sh("shoal stack data marks")?);
        }
        Ok(())
    }

    fn each(&self, line: &str) -> anyhow::Result<()> {
        MountKind::ALL.into_iter().try_for_each(|kind| self.sh(&line.replace("SERVICE", &self.service(kind))).map(drop))
    }

    fn has_mark(&self, kind: MountKind) -> anyhow::Result<()> {
        let mark = eventually(&format!("{kind:?} runs"), SETTLE_TIMEOUT, || self.mark(kind))?;
        ensure!(mark == "mark\n", "{kind:?} runs without its mark");
        Ok(())
    }

    fn restore(&self) -> anyhow::Result<()> {
        for kind in [MountKind::Volume, MountKind::Unnamed] {
            self.sh(&format!("shoal snapshot restore {}", self.service(kind)))?;
            self.has_mark(kind)?;
        }
        Ok(())
    }
}

fn import(lab: &Lab, host: &str) -> anyhow::Result<String> {
    shoal_tests::image::write(&lab.dir("m1")?.join("box.tar"))?;
    sh(lab, host, "shoal image import box.tar box && shoal image import -c 'VOLUME /d' box.tar declares")
}

#[test]
fn a_mark_is_there_or_its_task_waits_or_the_user_was_told() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        let (storage, device) = (Storage::new(lab, false)?, Device::new(lab.dir("m1")?.join("device"))?);
        let mut it = Marks { lab, device, suffix: "", told: BTreeSet::new() };
        lab.hosts().try_for_each(|host| import(lab, host).and_then(|_| it.prepare(host)))?;
        it.mount_disk()?;
        fs::write(lab.dir("m1")?.join("keys"), Storage::VARIABLES)?;
        it.sh(&format!("shoal snapshot setup {} --env-file keys", storage.url()))?;
        it.sh("shoal node update --availability pause m1 && shoal node update --availability pause w2")?;
        let said = it.up(1)?;
        ensure!(
            said.contains("marks_unnamed keeps what it writes to /d") && said.contains("x-shoal-disposable"),
            "{said}"
        );
        it.each("shoal exec SERVICE.1 sh -c 'echo mark >/d/mark'")?;
        for row in lab.shoal("m1", ["stack", "data", "marks", "--format", "json"])?.json::<Value>()? {
            let kind = MountKind::ALL.into_iter().find(|kind| row["Task"] == format!("{}.1", it.service(*kind)));
            it.told.extend(kind.filter(|_| row["Data"] == "thrown away"));
        }
        ensure!(it.told == [MountKind::System, MountKind::Memory].into(), "{:?}", it.told);
        it.sh("shoal node update --availability active m1 && shoal node update --availability active w2")?;

        it.after("a release", &[], || it.up(2).map(drop))?;
        it.after("a crash", &[], || it.each("shoal exec SERVICE.1 kill 1 || true"))?;
        it.sh("shoal node update --availability drain --wait m1 && shoal node update --availability drain --wait w2")?;
        it.after("a reboot without the disk", &[MountKind::Directory], || {
            lab.lab(["power-off", "w1"])?.success()?;
            lab.lab(["start", "w1"])?.success()?;
            it.prepare("w1")
        })?;
        eventually("the disk is named", SETTLE_TIMEOUT, || {
            let task = it.task(MountKind::Directory)?;
            ensure!(task.contains("not mounted at /run/disk"), "{task}");
            Ok(())
        })?;
        it.mount_disk()?;
        it.has_mark(MountKind::Directory)?;

        let tied = [MountKind::Volume, MountKind::Unnamed, MountKind::Device, MountKind::Directory];
        it.sh("shoal node update --availability active w2")?;
        it.after("a drain", &tied, || it.sh("shoal node update --availability drain w1").map(drop))?;
        it.sh("shoal node update --availability active w1")?;
        tied.into_iter().try_for_each(|kind| it.has_mark(kind))?;

        it.suffix = "2";
        it.after("a rename", &[], || it.up(2).map(drop))?;

        it.sh("shoal snapshot create marks_volume2 && shoal snapshot create marks_unnamed2")?;
        it.after("a lost host", &tied, || {
            destroy(lab, "w1")?;
            it.each("shoal service update --detach --force SERVICE")
        })?;
        it.restore()?;

        it.sh("shoal snapshot create marks_volume2 && shoal snapshot create marks_unnamed2")?;
        it.after("a lost cluster", &tied, || {
            ["m1", "w2"].into_iter().try_for_each(|host| destroy(lab, host))?;
            lab.lab(["start", "m1"])?.success()?;
            import(lab, "m1").and_then(|_| it.prepare("m1"))?;
            it.sh(&format!("shoal restore --from {} --env-file keys", storage.url())).map(drop)
        })?;
        it.restore()
    })
}

/// The image has files in its volumes. `/code` is only read, and the program writes to the two others.
const APP: &str = "
services:
  app:
    image: app:${RELEASE}
    command: [sh, -c, 'echo $RELEASE >>/cache/log; trap \"echo $RELEASE >>/state/log; exit\" TERM; sleep 1d & wait']
    volumes: [/cache, '/run/file:/code/mounted/file:ro']
    x-shoal-disposable: [/cache]
    deploy: {update_config: {monitor: 0s, order: start-first}}
";

#[test]
fn only_what_a_program_has_written_outlasts_its_image() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        fs::write(lab.dir("m1")?.join("compose.yaml"), APP)?;
        shoal_tests::image::write(&lab.dir("m1")?.join("box.tar"))?;
        let read = |path: &str| sh(lab, "m1", &format!("shoal exec shop_app.1 sh -c 'cat {path} 2>/dev/null; true'"));
        for release in 1..=3 {
            // The last image no longer declares where the data is.
            let declares = if release < 3 { "-c 'VOLUME /state' -c 'VOLUME /app'" } else { "" };
            let image = format!(
                "touch /run/file; mkdir -p code app; echo {release} | tee app/version >code/version; cp box.tar app.tar; \
                 tar -rf app.tar code app; \
                 shoal image import -c 'VOLUME /code' {declares} app.tar app:{release}"
            );
            lab.hosts().try_for_each(|host| sh(lab, host, &image).map(drop))?;
            let up = format!("RELEASE={release} shoal up -p shop --resolve-image never");
            if release == 3 {
                let (said, remedy) = (sh(lab, "m1", &format!("! {up}"))?, "x-shoal-keep: [/app]");
                ensure!(said.contains("hides /app/version") && said.contains(remedy), "{said}");
                ensure!(read("/code/version")? == "2\n");
                fs::write(lab.dir("m1")?.join("compose.yaml"), format!("{APP}    {remedy}\n"))?;
            }
            sh(lab, "m1", &up)?;
            // The first task writes to /state only as it ends, beside its successor. That one then makes way for the data.
            let state = ["", "1\n", "1\n2\n"][release - 1];
            eventually("the task has its slot's data", SETTLE_TIMEOUT, || {
                let found = [read("/code/version")?, read("/cache/log")?, read("/state/log")?];
                ensure!(found == [&format!("{release}\n"), &format!("{release}\n"), state], "{found:?}");
                Ok(())
            })?;
            if release == 2 {
                sh(lab, "m1", "shoal exec shop_app.1 touch /app/pid")?;
                eventually("it is claimed", SETTLE_TIMEOUT, || {
                    sh(lab, "m1", "shoal volume claims | grep shop_app.1-app")
                })?;
            }
        }
        sh(lab, "m1", "shoal exec shop_app.1 test -e /app/pid")?;

        sh(lab, "m1", "RELEASE=3 shoal stack deploy -c compose.yaml --resolve-image never shop")?;
        sh(lab, "m1", "shoal service update --force shop_app")?;
        let state = read("/state/log")?;
        ensure!(state.starts_with("1\n2\n3\n"), "{state}");
        Ok(())
    })
}

#[test]
fn a_drain_moves_what_a_task_writes_as_it_ends_and_either_command_keeps_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let sh = |line: &str| sh(lab, "m1", line);
        let keys = "image: declares, command: [sh, -c, 'trap \"echo mark >>/d/mark; exit\" TERM; sleep 1d & wait']";
        let file = format!("services: {{db: {{{keys}, deploy: {{update_config: {{monitor: 0s}}}}}}}}");
        fs::write(lab.dir("m1")?.join("compose.yaml"), file)?;
        lab.hosts().try_for_each(|host| import(lab, host).map(drop))?;
        sh("shoal node update --availability pause m1 && shoal up -p shop --resolve-image never")?;
        sh("shoal node update --availability active m1 && shoal node update --availability drain --move-data w1")?;
        ensure!(sh("shoal exec shop_db.1 cat /d/mark")? == "mark\n");

        sh("shoal stack deploy -c compose.yaml --resolve-image never shop && shoal service update --force shop_db")?;
        sh("shoal up -p shop --resolve-image never")?;
        ensure!(sh("shoal exec shop_db.1 cat /d/mark")?.starts_with("mark\nmark\n"));
        Ok(())
    })
}

#[test]
fn a_snapshot_fits_into_a_volume_that_nobody_has_written_to() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let (storage, home, sh) = (Storage::new(lab, false)?, lab.dir("m1")?, |line: &str| sh(lab, "m1", line));
        let keys = "image: declares, command: idle, volumes: [/code], deploy: {update_config: {monitor: 0s}}";
        fs::write(home.join("compose.yaml"), format!("services: {{files: {{{keys}}}}}"))?;
        fs::write(home.join("keys"), Storage::VARIABLES)?;
        import(lab, "m1")?;
        sh(&format!("shoal snapshot setup {} --env-file keys", storage.url()))?;
        sh("shoal up -p shop --resolve-image never && shoal up -p staging --resolve-image never")?;
        sh("shoal exec shop_files.1 sh -c 'echo mark >/d/mark'")?;
        eventually("it is claimed", SETTLE_TIMEOUT, || sh("shoal volume claims | grep shop_files"))?;

        sh("! shoal snapshot restore staging_files --from shop_files && ! shoal volume ls | grep staging")?;
        sh("shoal snapshot create shop_files && shoal snapshot restore staging_files --from shop_files")?;
        ensure!(sh("shoal exec staging_files.1 cat /d/mark")? == "mark\n");
        sh("! shoal volume ls | grep code")?;
        sh("shoal exec shop_files.1 touch /code/late && shoal snapshot create shop_files")?;
        sh("shoal stack data shop | grep /code | grep old")?;
        sh("shoal snapshot undo staging_files && shoal exec staging_files.1 test ! -e /d/mark").map(drop)
    })
}
