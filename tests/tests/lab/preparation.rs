//! What a host checks before a task is replaced, and what must not keep it from starting tasks.

use anyhow::ensure;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use shoal_tests::{Lab, Shape, eventually, in_lab, in_shared_lab, scenarios};
use std::{fs, net::TcpListener, os::fd::AsFd as _, thread, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const ONE_HOST: Shape = Shape { managers: 1, workers: 0 };

fn shoal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

#[test]
fn preparations_on_one_host() -> anyhow::Result<()> {
    in_shared_lab(
        ONE_HOST,
        scenarios![
            an_update_that_could_not_start_leaves_the_old_task,
            a_task_does_not_start_without_its_directory,
            a_task_whose_image_is_there_does_not_wait_for_slow_pulls,
        ],
    )
}

fn an_update_that_could_not_start_leaves_the_old_task(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("key"), "secret")?;
    shoal(lab, &format!("secret create key {}/key", dir.path().display()))?;
    // It ends with its host.
    lab.exec("m1", ["busybox", "httpd", "-p", "127.0.0.1:8099", "-h", &dir.path().to_string_lossy()])?.success()?;
    let create = "service create --name web --update-monitor 0s -p mode=host,published=8098,target=80 page serve";
    shoal(lab, create)?;
    // The old task's own port is no obstacle, and a preparation gets its secrets.
    shoal(lab, "service update --secret-add key web")?;
    let tasks = shoal(lab, "service ps -q web")?;
    let volume = "type=volume,source=v,target=/v,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=/etc/passwd";
    for (change, why) in [
        ("--mount-add type=bind,source=/nowhere,target=/x", "/nowhere"),
        ("--device-add /dev/nosuch", "this host has no device /dev/nosuch"),
        (&format!("--mount-add {volume}"), "cannot mount none /etc/passwd for volume v"),
        ("--publish-add mode=host,published=8099,target=81", "port 8099/tcp of this host is in use by"),
    ] {
        let failed = lab.shoal("m1", format!("service update {change} web").split(' '))?;
        ensure!(!failed.status.success() && failed.stderr.contains(why), "{failed}");
        shoal(lab, "service rollback web")?;
        ensure!(shoal(lab, "service ps -q web")? == tasks, "{change}: {}", shoal(lab, "service ps web")?);
        shoal(lab, "exec web.1 true")?;
    }
    Ok(())
}

fn a_task_does_not_start_without_its_directory(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let dir = tempfile::tempdir()?;
    let data = dir.path().join("data");
    let mount = format!("type=bind,source={},target=/data,bind-create-src", data.display());
    shoal(lab, &format!("service create --name db --restart-delay 0s --mount {mount} page idle"))?;
    fs::remove_dir(&data)?;
    shoal(lab, "kill db.1")?;
    eventually("the next task says what is missing", SETTLE_TIMEOUT, || {
        let tasks = shoal(lab, "service ps --no-trunc db")?;
        ensure!(tasks.contains(&data.display().to_string()), "{tasks}");
        Ok(())
    })?;
    ensure!(!data.exists());
    Ok(())
}

fn a_task_whose_image_is_there_does_not_wait_for_slow_pulls(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    let netns = fs::File::open(format!("/proc/{}/ns/net", lab.init("m1")?))?;
    let listen = move || {
        move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
        TcpListener::bind("127.0.0.1:5000")
    };
    let _silent_registry = thread::spawn(listen).join().expect("it does not panic")?;
    shoal(lab, "registry set 127.0.0.1:5000 --http")?;
    let slow = ["s1", "s2", "s3", "s4", "s5"];
    for name in slow {
        shoal(lab, &format!("service create -d --no-resolve-image --name {name} --replicas 2 127.0.0.1:5000/{name}"))?;
    }
    let have_four_turns = || {
        let tasks = shoal(lab, &format!("service ps --no-trunc {}", slow.join(" ")))?;
        let count = |text| tasks.matches(text).count();
        ensure!((count("waiting for its registry"), count("4 others are being fetched")) == (8, 2), "{tasks}");
        Ok(())
    };
    eventually("the replicas of an image share a turn", SETTLE_TIMEOUT, have_four_turns)?;
    shoal(lab, "service create --name quick --update-monitor 0s page idle")?;
    shoal(lab, "service update --mount-add type=bind,source=/etc,target=/x,readonly quick")?;
    have_four_turns()
}

#[test]
fn power_cuts_use_up_no_restart_attempts() -> anyhow::Result<()> {
    in_lab(ONE_HOST, |lab| {
        lab.import("page")?;
        shoal(lab, "service create --name web --restart-max-attempts 1 page idle")?;
        for cut in 1..=3 {
            lab.lab(["power-off", "m1"])?.success()?;
            lab.lab(["start", "m1"])?.success()?;
            eventually("the task runs again", SETTLE_TIMEOUT, || {
                let tasks = shoal(lab, "service ps --no-trunc web")?;
                ensure!(tasks.matches("its host was restarted").count() == cut, "{tasks}");
                shoal(lab, "exec web.1 true")
            })?;
        }
        Ok(())
    })
}
