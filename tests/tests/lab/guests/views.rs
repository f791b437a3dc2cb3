//! Names in the schemas of Kubernetes and Mesos, for containers, DNS servers and HTTP clients.

use anyhow::ensure;
use serde_json::{Value, json};
use shoal_tests::{Shape, eventually, in_lab};
use std::fs;

use super::SETTLE_TIMEOUT;

const SETTINGS: &str = "dns-listen = \"172.31.0.101:53\"\nmesos-listen = \"172.31.0.101:8123\"\n";

#[test]
fn names_are_answered_in_other_schemas_once_they_are_on() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        fs::write(lab.dir("w1")?.join("daemon.toml"), SETTINGS)?;
        lab.lab(["stop", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        let create = ["network", "create", "-d", "overlay", "--attachable", "--subnet", "10.80.0.0/24", "blue"];
        lab.shoal("m1", create)?.success()?;
        let run = ["run", "-d", "--name", "here", "--ip", "10.80.0.77", "--network", "blue", "page", "serve"];
        lab.shoal("w1", run)?.success()?;
        let web = ["service", "create", "--name", "web", "--endpoint-mode", "dnsrr", "--network", "blue"];
        lab.shoal("m1", [&web, &["page", "serve"][..]].concat())?.success()?;

        let dig = |name: &str| {
            let found = lab.exec("m1", ["dig", "+short", "+time=2", "@172.31.0.101", name])?.success()?;
            anyhow::Ok(found.trim().to_owned())
        };
        let mut web = String::new();
        eventually("a machine outside finds the service", SETTLE_TIMEOUT, || {
            web = dig("web.blue")?;
            ensure!(web.starts_with("10.80.0."), "{web:?}");
            Ok(())
        })?;
        let others = ["web.blue.svc.cluster.local", "web.shoal.mesos", "10-80-0-77.blue.pod.cluster.local"];
        for name in others {
            ensure!(dig(name)?.is_empty(), "{name} is answered, and nobody has asked for that");
        }
        lab.shoal("m1", ["cluster", "update", "--names", "kubernetes,mesos"])?.success()?;
        for (name, ip) in others.into_iter().zip([&*web, &*web, "10.80.0.77"]) {
            eventually(&format!("{name} is answered"), SETTLE_TIMEOUT, || {
                let found = dig(name)?;
                ensure!(found == ip, "{found:?} instead of {ip}");
                let inside = lab.shoal("w1", ["exec", "here", "nslookup", name])?.success()?;
                ensure!(inside.contains(ip), "{inside}");
                Ok(())
            })?;
        }
        let url = "http://172.31.0.101:8123/v1/hosts/web.shoal.mesos";
        let hosts = lab.exec("m1", ["curl", "-sS", "-m3", url])?.json::<Value>()?;
        ensure!(hosts == [json!({"host": "web.shoal.mesos.", "ip": web})], "{hosts:?}");

        // Without the settings, nobody outside is answered any more.
        fs::write(lab.dir("w1")?.join("daemon.toml"), "")?;
        lab.lab(["stop", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        eventually("the host does not listen any more", SETTLE_TIMEOUT, || {
            let listens = lab.exec("w1", ["ss", "-Hlntu", "src", "172.31.0.101"])?.success()?;
            ensure!(listens.trim().is_empty(), "{listens}");
            Ok(())
        })?;
        Ok(())
    })
}
