//! A cluster that pulls from Debian's `docker-registry`, over a bad line, onto hosts that differ.

mod proxy;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use shoal_tests::{Lab, Shape, eventually, faults::Disk, image, in_lab};
use std::{
    env, fs,
    net::IpAddr,
    path::Path,
    time::{Duration, SystemTime},
};

use proxy::{Faults, PORT, Proxy};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

struct Stage<'a> {
    lab: &'a Lab,
    dir: &'a Path,
    proxy: Proxy,
    /// `HOST:PORT` of the proxy, on the LAN.
    registry: String,
}

/// `SHOAL_TEST_UPDATES=20` makes 20 rolling updates.
#[test]
fn a_registry_that_fails_costs_no_replica() -> anyhow::Result<()> {
    let updates: u32 = env::var("SHOAL_TEST_UPDATES").map_or(Ok(3), |n| n.parse())?;
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let dir = tempfile::tempdir()?;
        lab.lab(["power-off", "w1"])?.success()?;
        let disk = Disk::new(lab, "w1", 32, dir.path())?;
        lab.lab(["start", "w1"])?.success()?;
        let stage = Stage::new(lab, dir.path())?;
        // A VPN that comes while the daemon runs.
        lab.exec("w1", ["ip", "route", "add", "10.171.0.0/16", "via", &stage.address("m1")?.to_string()])?.success()?;

        stage.plain_http_needs_a_setting()?;
        stage.updates_pull_before_they_stop(updates)?;
        stage.an_image_that_cannot_be_pulled_stops_no_task()?;
        stage.an_image_for_other_processors_is_not_placed()?;
        stage.an_image_that_a_worker_has_loaded_needs_no_flag()?;
        stage.networks_avoid_routes_and_hostnames_resolve()?;
        stage.a_host_with_a_full_disk_is_passed_over(&disk)
    })
}

impl<'a> Stage<'a> {
    fn new(lab: &'a Lab, dir: &'a Path) -> anyhow::Result<Self> {
        image::write(&dir.join("base.tar"))?;
        let (config, socket) = (dir.join("registry.yml"), dir.join("registry.sock"));
        let settings = json!({
            "version": "0.1",
            "storage": { "filesystem": { "rootdirectory": dir.join("registry") } },
            "http": { "net": "unix", "addr": socket },
        });
        fs::write(&config, settings.to_string())?;
        // It ends with its host.
        lab.exec("m1", ["sh", "-c", &format!("docker-registry serve {} >/dev/null 2>&1 &", config.display())])?
            .success()?;
        eventually("the registry listens", SETTLE_TIMEOUT, || Ok(fs::metadata(&socket).map(drop)?))?;
        let stage = Self { lab, dir, proxy: Proxy::start(lab, "m1", &socket)?, registry: String::new() };
        Ok(Self { registry: format!("{}:{PORT}", stage.address("m1")?), ..stage })
    }

    fn shoal(&self, line: &str) -> anyhow::Result<String> {
        Ok(self.lab.shoal("m1", line.split(' '))?.success()?.trim().to_owned())
    }

    fn refused(&self, line: &str, status: i32) -> anyhow::Result<String> {
        self.lab.shoal("m1", line.split(' '))?.failure(status)
    }

    fn address(&self, host: &str) -> anyhow::Result<IpAddr> {
        Ok(self.shoal(&format!("node inspect {host} --format {{{{.VTEP}}}}"))?.parse()?)
    }

    /// Has skopeo push the tests' programs, with a layer that only this tag has. Returns the name of the image.
    fn push(&self, tag: &str, architecture: &str) -> anyhow::Result<String> {
        let script = r#"set -e; cd "$0"; echo "$1" > version; tar -cf layer.tar version
            printf '{"os": "linux", "architecture": "%s", "rootfs": {"type": "layers", "diff_ids": ["sha256:%s", "sha256:%s"]}}' \
                "$2" $(sha256sum base.tar layer.tar | cut -c1-64) > config.json
            echo '[{"Config": "config.json", "Layers": ["base.tar", "layer.tar"]}]' > manifest.json
            tar -cf image.tar manifest.json config.json base.tar layer.tar
            skopeo --insecure-policy copy --dest-tls-verify=false docker-archive:image.tar "docker://$3""#;
        let name = format!("{}/app:{tag}", self.registry);
        self.proxy.record().faults = Faults::None;
        self.lab.exec("m1", ["sh", "-c", script, &self.dir.to_string_lossy(), tag, architecture, &name])?.success()?;
        Ok(name)
    }

    fn push_native(&self, tag: &str) -> anyhow::Result<String> {
        self.push(tag, if env::consts::ARCH == "x86_64" { "amd64" } else { "arm64" })
    }

    /// The ids and hosts of the service's tasks that run.
    fn running(&self, service: &str) -> anyhow::Result<Vec<(String, String)>> {
        let tasks = self.lab.shoal("m1", ["service", "ps", service, "--format", "json"])?.json::<Value>()?;
        let running = tasks.iter().filter(|task| task["State"] == "running" && task["DesiredState"] == "Running");
        Ok(running.filter_map(|task| Some((task["ID"].as_str()?.into(), task["Node"].as_str()?.into()))).collect())
    }

    fn plain_http_needs_a_setting(&self) -> anyhow::Result<()> {
        let (image, registry) = (self.push_native("0")?, &self.registry);
        let create = format!("service create --name app --replicas 2 --update-monitor 0s {image} idle");
        let refused = self.refused(&create, 1)?;
        ensure!(refused.contains(&format!("shoal registry set {registry} --http")), "{refused}");
        ensure!(self.refused(&format!("registry set {registry} --ca /etc/passwd"), 2)?.contains("not a PEM file"));
        ensure!(self.refused(&format!("registry set {registry}/team --http"), 2)?.contains("a whole registry"));
        self.shoal(&format!("registry set {registry} --http"))?;
        self.shoal("registry set other.example --mirror https://mirror.example")?;
        self.shoal("registry rm other.example")?;
        ensure!(self.shoal("registry ls --format {{.Name}},{{.HTTP}},{{.Login}}")? == format!("{registry},true,false"));
        self.shoal(&create).map(drop)
    }

    fn updates_pull_before_they_stop(&self, updates: u32) -> anyhow::Result<()> {
        for version in 1..=updates {
            let (image, old) = (self.push_native(&version.to_string())?, self.running("app")?);
            self.proxy.record().faults = Faults::Fifth;
            let begun = SystemTime::now();
            self.shoal(&format!("service update --image {image} app"))?;
            ensure!(old.len() == 2 && self.shoal("exec app cat /version")? == version.to_string());
            for (task, host) in old {
                let ended = self.shoal(&format!("inspect {task} --format {{{{.State.FinishedAt}}}}"))?;
                let address = self.address(&host)?;
                let pulled = *self.proxy.record().last_blob.get(&address).context("a pull")?;
                let ended = std::time::UNIX_EPOCH + shoal_common::time::since_1970(&ended).context("a time")?;
                ensure!(begun < pulled && pulled < ended, "{task} ended before the pull");
            }
        }
        let mut record = self.proxy.record();
        ensure!(record.failed > 0);
        (record.faults, record.requests) = (Faults::None, Vec::new());
        drop(record);
        self.shoal(&format!("service update --image {}/app:{updates} app", self.registry))?;
        let asked = self.proxy.record().requests.clone();
        ensure!(!asked.is_empty() && asked.iter().all(|request| request.starts_with("HEAD ")), "{asked:?}");
        Ok(())
    }

    fn an_image_that_cannot_be_pulled_stops_no_task(&self) -> anyhow::Result<()> {
        let (image, before) = (self.push_native("lost")?, self.running("app")?);
        self.proxy.record().faults = Faults::NoBlobs;
        let paused = self.refused(&format!("service update --image {image} app"), 5)?;
        ensure!(paused.contains("keeps its old version") && paused.contains("404"), "{paused}");
        self.shoal("service rollback app")?;
        ensure!(self.running("app")? == before);
        Ok(())
    }

    fn an_image_for_other_processors_is_not_placed(&self) -> anyhow::Result<()> {
        self.shoal(&format!("service create -d --name mainframe {} idle", self.push("s390x", "s390x")?))?;
        eventually("the task says why it waits", SETTLE_TIMEOUT, || {
            let tasks = self.shoal("service ps mainframe --no-trunc")?;
            ensure!(tasks.contains("2 nodes cannot run an image for linux/s390x"), "{tasks}");
            Ok(())
        })
    }

    fn an_image_that_a_worker_has_loaded_needs_no_flag(&self) -> anyhow::Result<()> {
        let name = format!("{}/loaded:1", self.registry);
        self.lab.shoal("w1", ["image", "import", &self.dir.join("base.tar").to_string_lossy(), &name])?.success()?;
        let create = "service create --name loaded --update-monitor 0s --constraint node.role==worker";
        self.shoal(&format!("{create} {name} idle"))?;
        self.shoal("service rm loaded").map(drop)
    }

    fn networks_avoid_routes_and_hostnames_resolve(&self) -> anyhow::Result<()> {
        eventually("the managers know the route", SETTLE_TIMEOUT, || {
            ensure!(self.shoal("node inspect w1 --format {{.Routes}}")?.contains("10.171.0.0/16"));
            Ok(())
        })?;
        self.shoal("network create -d overlay blue")?;
        ensure!(self.shoal("network inspect blue")?.contains("10.172.0.0/24"));
        let (create, image) = ("service create --network blue --update-monitor 0s", format!("{}/app:0", self.registry));
        self.shoal(&format!("{create} --name mq --hostname mq{{{{.Task.Slot}}}}-{{{{.Node.ID}}}} {image} serve"))?;
        self.shoal(&format!("{create} --name web --constraint node.role==manager {image} serve"))?;
        for service in ["mq", "web"] {
            let hostname = self.shoal(&format!("exec web wget -qO- http://{service}"))?;
            ensure!(self.shoal(&format!("exec web wget -qO- http://{hostname}"))? == hostname);
        }
        self.shoal("service rm mq web").map(drop)
    }

    fn a_host_with_a_full_disk_is_passed_over(&self, disk: &Disk) -> anyhow::Result<()> {
        let conditions_become = |wanted: &str| {
            eventually("the managers know the conditions", SETTLE_TIMEOUT, || {
                let shown = self.shoal("node ls --format {{.Hostname}}:{{.Conditions}}")?;
                ensure!(shown == wanted, "{shown}");
                Ok(())
            })
        };
        let filler = disk.fill()?;
        conditions_become("m1:\nw1:DiskLow")?;
        ensure!(self.shoal("node ls")?.contains("DiskLow") && self.shoal("node inspect w1")?.contains("system prune"));
        ensure!(self.lab.shoal("w1", ["info"])?.success()?.contains("DiskLow: the disk"));
        self.shoal(&format!(
            "service create --name new --replicas 2 --update-monitor 0s {}/app:0 idle",
            self.registry
        ))?;
        self.shoal(&format!("service update --image {} new", self.push_native("next")?))?;
        ensure!(self.running("new")?.iter().map(|(_, host)| host).eq(["m1", "m1"]));
        fs::remove_file(filler)?;
        conditions_become("m1:\nw1:")
    }
}
