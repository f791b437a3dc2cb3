//! What CNI's specification allows a runtime to do. No runtime of Debian does all of it, so the test plays one.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use shoal_tests::{
    Lab, Shape, in_lab,
    runtimes::{Plugin, netns},
};
use std::{collections::BTreeSet, thread};

use super::{members, names, only};

const SHAPE: Shape = Shape { managers: 1, workers: 1 };

fn network(lab: &Lab) -> anyhow::Result<()> {
    lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "--subnet", "10.80.0.0/24", "blue"])?
        .success()
        .map(drop)
}

#[test]
fn a_request_may_be_repeated_and_come_too_late() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        network(lab)?;
        let w1 = Plugin::on(lab, "w1");
        let blue = w1.config("blue", &json!({}))?;
        // Kubernetes releases pods that it could not start.
        for place in ["", "/run/netns/none"] {
            let said = w1.call("DEL", "a", place, &blue)?.success()?;
            ensure!(said.is_empty(), "{said}");
        }
        for container in ["a", "b", "c"] {
            w1.create(container)?;
            for after_ms in [5, 10, 20, 40] {
                w1.give_up(after_ms, "ADD", container, &blue)?;
            }
            w1.add(container, &blue)?;
        }
        ensure!(names(lab, "blue")? == ["a", "b", "c"], "requests that a runtime has given up leave nothing");
        let add = || w1.call("ADD", "a", &netns("a"), &blue)?.success();
        ensure!(add()? == add()?, "the same answer twice");

        for place in ["/run/netns/b", "", "/run/netns/none", "/run/netns/a"] {
            w1.call("DEL", "a", place, &blue)?.success()?;
        }
        ensure!(names(lab, "blue")? == ["b", "c"], "only a is released");
        // It can come again.
        w1.add("a", &blue)?;
        ensure!(names(lab, "blue")? == ["a", "b", "c"], "a is back");
        Ok(())
    })
}

#[test]
fn a_container_stays_connected_until_its_own_runtime_releases_it() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        network(lab)?;
        let w1 = Plugin::on(lab, "w1");
        let blue = w1.config("blue", &json!({}))?;
        w1.create("a")?;
        let before: Value = serde_json::from_str(&w1.call("ADD", "a", &netns("a"), &blue)?.success()?)?;
        w1.call("STATUS", "", "", &blue)?.success()?;
        // A second runtime lists its own containers. It has none.
        w1.call("GC", "", "", &w1.config("blue", &json!({"cni.dev/valid-attachments": []}))?)?.success()?;
        let check = w1.config("blue", &json!({"prevResult": before}))?;
        w1.call("CHECK", "a", &netns("a"), &check)?.success()?;
        w1.del("a", &blue)?;
        let failed = w1.call("CHECK", "a", &netns("a"), &check)?;
        let error: Value = serde_json::from_str(&failed.stdout).with_context(|| failed.to_string())?;
        ensure!(error["code"] == 3, "an unknown container: {error}");
        Ok(())
    })
}

#[test]
fn containers_that_start_at_once_get_different_addresses() -> anyhow::Result<()> {
    const ON_EACH: usize = 25;
    in_lab(SHAPE, |lab| {
        network(lab)?;
        let add = |host: &'static str, number: usize| {
            let (plugin, container) = (Plugin::on(lab, host), format!("{host}-{number}"));
            plugin.create(&container)?;
            plugin.add(&container, &plugin.config("blue", &json!({}))?)
        };
        let given = thread::scope(|scope| {
            let hosts = ["m1", "w1"].into_iter().flat_map(|host| (0..ON_EACH).map(move |number| (host, number)));
            let asked: Vec<_> = hosts.map(|(host, number)| scope.spawn(move || add(host, number))).collect();
            asked.into_iter().map(|asked| asked.join().expect("it does not panic")).collect::<anyhow::Result<Vec<_>>>()
        })?;
        let different: BTreeSet<&String> = given.iter().collect();
        ensure!(different.len() == 2 * ON_EACH, "{given:?}");
        let members = members(lab, "blue")?;
        ensure!(members.values().collect::<BTreeSet<_>>() == different, "{members:?} instead of {given:?}");
        // The first and the last of two hosts reach each other.
        let to = &members["m1-0"];
        Plugin::on(lab, "w1").exec("w1-24", &["ping", "-c1", "-W3", to])?.success()?;
        only(lab, "blue", &members.keys().map(String::as_str).collect::<Vec<_>>())
    })
}
