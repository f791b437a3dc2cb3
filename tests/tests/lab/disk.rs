//! Images do not fill a host's disk, and nothing goes that a service, a container or a user still needs.

use anyhow::{Context as _, ensure};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, faults::Disk, image, in_lab};
use std::{env, fs, path::Path, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const HOSTS: [&str; 2] = ["m1", "w1"];
const APP: &str = "127.0.0.1:5000/app";

/// Debian's `docker-registry` on the loopback of each host. All have the same images.
struct Registry<'a> {
    lab: &'a Lab,
    dir: &'a Path,
    pids: Vec<String>,
}

impl<'a> Registry<'a> {
    fn start(lab: &'a Lab, dir: &'a Path) -> anyhow::Result<Self> {
        image::write(&dir.join("base.tar"))?;
        let (config, storage) = (dir.join("registry.yml"), dir.join("registry"));
        let storage = format!("storage: {{filesystem: {{rootdirectory: {}}}}}", storage.display());
        fs::write(&config, format!("version: 0.1\n{storage}\nhttp: {{addr: '127.0.0.1:5000'}}\n"))?;
        let serve = format!("docker-registry serve {} >/dev/null 2>&1 & echo $!", config.display());
        let pids = HOSTS.iter().map(|host| Ok(lab.exec(host, ["sh", "-c", &serve])?.success()?.trim().to_owned()));
        let registry = Self { lab, dir, pids: pids.collect::<anyhow::Result<_>>()? };
        registry.becomes(true)?;
        Ok(registry)
    }

    fn becomes(&self, up: bool) -> anyhow::Result<()> {
        eventually("the registry starts or ends", SETTLE_TIMEOUT, || {
            for host in HOSTS {
                let asked = self.lab.exec(host, ["curl", "-sS", "--noproxy", "*", "http://127.0.0.1:5000/v2/"])?;
                ensure!(asked.status.success() == up, "{asked}");
            }
            Ok(())
        })
    }

    /// Has skopeo write an image of two layers: the tests' programs, and a file `/version` that cannot be compressed.
    fn write(&self, version: u64, bytes: u64, to: &str) -> anyhow::Result<()> {
        let mut content = vec![0; usize::try_from(bytes)?];
        StdRng::seed_from_u64(version).fill_bytes(&mut content);
        content.splice(..0, format!("{version}\n").into_bytes());
        let (file, layer) = (self.dir.join("version"), self.dir.join("layer.tar"));
        fs::write(&file, content)?;
        let mut tar = tar::Builder::new(fs::File::create(&layer)?);
        tar.append_path_with_name(&file, "version")?;
        tar.finish()?;
        let from = format!("tarball:{}:{}", self.dir.join("base.tar").display(), layer.display());
        self.skopeo(&from, to)
    }

    fn skopeo(&self, from: &str, to: &str) -> anyhow::Result<()> {
        let copy =
            ["skopeo", "--insecure-policy", "copy", "--src-tls-verify=false", "--dest-tls-verify=false", from, to];
        self.lab.exec("m1", copy)?.success().map(drop)
    }

    fn stop(self) -> anyhow::Result<()> {
        for (host, pid) in HOSTS.iter().zip(&self.pids) {
            self.lab.exec(host, ["sh", "-c", &format!("kill {pid}")])?.success()?;
        }
        self.becomes(false)
    }
}

fn shoal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

fn running_version(lab: &Lab) -> anyhow::Result<u64> {
    Ok(shoal(lab, "exec app head -n1 /version")?.trim().parse()?)
}

/// Why each image of w1 is kept, sorted.
fn kept(lab: &Lab) -> anyhow::Result<Vec<String>> {
    let shown = lab.shoal("m1", ["system", "df", "-v", "--node", "w1", "--format", "json"])?.json::<Value>()?;
    let images = shown[0]["Images"].as_array().context("images")?;
    let mut kept: Vec<String> = images.iter().filter_map(|i| Some(i["Kept"].as_str()?.to_owned())).collect();
    kept.sort();
    Ok(kept)
}

/// `SHOAL_TEST_DEPLOYS=50` deploys 50 images on a disk that holds ten.
#[test]
fn more_images_are_deployed_than_the_disk_holds_and_a_rollback_needs_no_registry() -> anyhow::Result<()> {
    let deploys: u64 = env::var("SHOAL_TEST_DEPLOYS").map_or(Ok(7), |n| n.parse())?;
    let holds = if deploys < 20 { 5 } else { 10 };
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let dir = tempfile::tempdir()?;
        lab.lab(["power-off", "w1"])?.success()?;
        let _disk = Disk::new(lab, "w1", 32, dir.path())?;
        lab.lab(["start", "w1"])?.success()?;
        let registry = Registry::start(lab, dir.path())?;

        // The oldest image is one that was pulled, and loaded too.
        let archive = dir.path().join("loaded.tar");
        registry.write(1000, 0, &format!("docker://{APP}:both"))?;
        registry.skopeo(&format!("docker://{APP}:both"), &format!("docker-archive:{}:loaded:1", archive.display()))?;
        lab.shoal("w1", ["image", "pull", &format!("{APP}:both")])?.success()?;
        let digest = ["image", "inspect", "-f", "{{index .RepoDigests 0}}", &format!("{APP}:both")];
        let digest = lab.shoal("w1", digest)?.success()?;
        ensure!(digest.starts_with(&format!("{APP}@sha256:")), "{digest}");
        let piped = format!("{} image load --all-nodes < {}", shoal_tests::built()?.display(), archive.display());
        let loaded = lab.exec("m1", ["sh", "-c", &piped])?.success()?;
        ensure!(loaded == "m1: Loaded image: loaded:1\nw1: Loaded image: loaded:1\n", "{loaded}");

        let space = rustix::fs::statvfs(lab.data("w1")?)?;
        let bytes = space.f_bavail * space.f_frsize / holds;
        for version in 1..=deploys {
            registry.write(version, bytes, &format!("docker://{APP}:{version}"))?;
            match version {
                1 => shoal(lab, &format!("service create --name app --constraint node.role==worker {APP}:1 idle")),
                _ => shoal(lab, &format!("service update --image {APP}:{version} app")),
            }?;
        }
        ensure!(running_version(lab)? == deploys);
        // One that nothing needs.
        registry.write(2000, 0, &format!("docker://{APP}:unused"))?;
        lab.shoal("w1", ["image", "pull", &format!("{APP}:unused")])?.success()?;
        registry.stop()?;

        eventually("the old task is gone", SETTLE_TIMEOUT, || {
            ensure!(kept(lab)?.ends_with(&["loaded", "needed", "used"].map(String::from)), "{:?}", kept(lab));
            Ok(())
        })?;
        let before = kept(lab)?;
        let unused = format!("untagged: {APP}:unused\n");
        ensure!(shoal(lab, "image prune --all --dry-run --node w1")?.contains(&unused) && kept(lab)? == before);
        ensure!(lab.shoal("m1", ["image", "prune", "--all-nodes"])?.failure(2)?.contains("--force"));
        ensure!(!shoal(lab, "image prune -f --all-nodes")?.contains(&unused), "it has a tag");
        ensure!(shoal(lab, "image prune -af --all-nodes")?.contains(&unused));
        ensure!(kept(lab)? == ["loaded", "needed", "used"], "{:?}", kept(lab));

        shoal(lab, "service rollback app")?;
        ensure!(running_version(lab)? == deploys - 1);

        system_prune_keeps_what_runs_and_volumes(lab)?;
        a_host_that_is_away_stops_no_other_and_keeps_its_images(lab)
    })
}

fn system_prune_keeps_what_runs_and_volumes(lab: &Lab) -> anyhow::Result<()> {
    let on_w1 = |line: &str| lab.shoal("w1", line.split(' '))?.success();
    on_w1("network create unused")?;
    on_w1("run -d --name runs --network none loaded:1 idle")?;
    on_w1("run --name ended --network none -v named:/named -v /anonymous loaded:1 cp /bin/serve /copy")?;
    let summary =
        || lab.shoal("m1", ["system", "df", "--node", "w1", "--format", "{{.Type}} {{.TotalCount}} {{.Active}}"]);
    eventually("only these containers are left", SETTLE_TIMEOUT, || {
        let summary = summary()?.success()?;
        ensure!(summary == "Images 3 2\nContainers 3 2\nLocal Volumes 2 2\nLogs 3 2\n", "{summary}");
        Ok(())
    })?;
    let pruned = shoal(lab, "system prune -af --node w1")?;
    ensure!(
        pruned.starts_with("w1: Deleted Containers:\nw1: ended\nw1: Deleted Networks:\nw1: unused\nw1: Total"),
        "{pruned}"
    );
    ensure!(on_w1("volume ls -q")?.lines().count() == 2);
    on_w1("system prune -f --volumes")?;
    ensure!(on_w1("volume ls -q")? == "named\n");
    on_w1("exec runs true").map(drop)
}

fn a_host_that_is_away_stops_no_other_and_keeps_its_images(lab: &Lab) -> anyhow::Result<()> {
    lab.lab(["kill", "w1"])?.success()?;
    let removed = lab.shoal("m1", ["image", "rm", "--all-nodes", "loaded:1"])?;
    ensure!(removed.stdout == "m1: loaded:1\n", "{removed}");
    ensure!(removed.failure(7)?.starts_with("error: w1: "));

    lab.lab(["kill", "m1"])?.success()?;
    lab.lab(["start", "w1"])?.success()?;
    let before = lab.shoal("w1", ["image", "ls", "-q"])?.success()?;
    let refused = lab.shoal("w1", ["image", "prune", "-af"])?.failure(7)?;
    ensure!(refused.contains("cannot find out which images services need"), "{refused}");
    ensure!(lab.shoal("w1", ["image", "ls", "-q"])?.success()? == before);
    Ok(())
}
