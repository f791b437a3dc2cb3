//! What becomes of a guest if its runtime, the daemon or the host fails.

use anyhow::ensure;
use serde_json::json;
use shoal_tests::{Lab, Shape, eventually, in_lab, runtimes::Plugin};
use std::thread;

use super::{SETTLE_TIMEOUT, members, names, nothing_is_left, only};

const SHAPE: Shape = Shape { managers: 1, workers: 1 };
const FIXED: &str = "10.80.0.77";

fn network(lab: &Lab) -> anyhow::Result<()> {
    lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "--subnet", "10.80.0.0/24", "blue"])?
        .success()
        .map(drop)
}

#[test]
fn a_container_that_is_deleted_without_a_word_is_released() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        network(lab)?;
        let w1 = Plugin::on(lab, "w1");
        let blue = w1.config("blue", &json!({}))?;
        let fixed = w1.config("blue", &json!({"runtimeConfig": {"ips": [FIXED]}}))?;
        for (container, config) in [("a", &fixed), ("b", &blue)] {
            w1.create(container)?;
            w1.add(container, config)?;
        }
        w1.delete("a")?;
        only(lab, "blue", &["b"])?;
        w1.create("c")?;
        ensure!(w1.add("c", &fixed)? == FIXED, "its address is free again");
        // The daemon does not see this one go.
        lab.lab(["kill", "w1"])?.success()?;
        w1.delete("c")?;
        lab.lab(["start", "w1"])?.success()?;
        only(lab, "blue", &["b"])?;
        w1.delete("b")?;
        only(lab, "blue", &[])?;
        nothing_is_left(lab, "w1")
    })
}

#[test]
fn containers_are_released_while_the_daemon_is_down() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        network(lab)?;
        let w1 = Plugin::on(lab, "w1");
        let blue = w1.config("blue", &json!({}))?;
        for container in ["a", "b", "c", "d"] {
            w1.create(container)?;
            w1.add(container, &blue)?;
        }
        let before = members(lab, "blue")?;
        lab.lab(["kill", "w1"])?.success()?;
        w1.call("DEL", "a", "", &blue)?.success()?;
        w1.call("DEL", "b", "/run/netns/none", &blue)?.success()?;
        for _ in 0..3 {
            w1.del("c", &blue)?;
        }
        let refused = w1.call("ADD", "a", "/run/netns/a", &blue)?;
        ensure!(!refused.status.success() && refused.stdout.contains(r#""code":11"#), "try again later: {refused}");
        lab.lab(["start", "w1"])?.success()?;
        only(lab, "blue", &["d"])?;
        ensure!(members(lab, "blue")?["d"] == before["d"], "d has kept its address");
        w1.exec("d", &["ping", "-c1", "-W3", "10.80.0.1"])?.success()?;
        Ok(())
    })
}

#[test]
fn a_power_cut_releases_all_containers_of_the_host() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        network(lab)?;
        let (m1, w1) = (Plugin::on(lab, "m1"), Plugin::on(lab, "w1"));
        m1.create("stays")?;
        m1.add("stays", &m1.config("blue", &json!({}))?)?;
        let blue = w1.config("blue", &json!({}))?;
        let fixed = w1.config("blue", &json!({"runtimeConfig": {"ips": [FIXED]}}))?;
        w1.create("c")?;
        w1.add("c", &fixed)?;
        for number in 1..100 {
            let container = format!("c{number}");
            w1.create(&container)?;
            w1.add(&container, &blue)?;
        }
        ensure!(names(lab, "blue")?.len() == 101, "100 containers of the host, and another one");
        lab.lab(["power-off", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        only(lab, "blue", &["stays"])?;
        // The runtime has forgotten the old container, or uses the same ID again.
        w1.create("c")?;
        ensure!(w1.add("c", &fixed)? == FIXED, "its address is free again");
        w1.exec("c", &["ping", "-c1", "-W3", &members(lab, "blue")?["stays"]])?.success().map(drop)
    })
}

/// The runtime releases the old container, and connects the new one with the same ID, before a manager hears of either.
#[test]
fn a_container_that_restarts_while_no_manager_answers_stays_connected() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        network(lab)?;
        let w1 = Plugin::on(lab, "w1");
        let blue = w1.config("blue", &json!({}))?;
        for container in ["a", "b", "c"] {
            w1.create(container)?;
            w1.add(container, &blue)?;
        }
        lab.lab(["partition", "w1"])?.success()?;
        for container in ["a", "b", "c"] {
            w1.del(container, &blue)?;
        }
        thread::scope(|scope| {
            // Runtimes try again too.
            let added = scope.spawn(|| eventually("b is connected again", SETTLE_TIMEOUT, || w1.add("b", &blue)));
            lab.lab(["heal"])?.success()?;
            added.join().expect("it does not panic")
        })?;
        // The host reports c after b. So b is still there when all is reported.
        only(lab, "blue", &["b"])?;
        w1.exec("b", &["ping", "-c1", "-W3", "10.80.0.1"])?.success().map(drop)
    })
}
