//! Containers that share one network stack: pods, sidecars of services, and `--network container:NAME`.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::time::Duration;

const SHAPE: Shape = Shape { managers: 1, workers: 1 };
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

fn inspected(lab: &Lab, host: &str, line: &[&str]) -> anyhow::Result<Value> {
    lab.shoal(host, line)?.json()?.into_iter().next().context("nothing was found")
}

/// What a server in the container's network answers.
fn page(lab: &Lab, host: &str, container: &[&str], url: &str) -> anyhow::Result<String> {
    let line = [&["exec"], container, &["timeout", "3", "wget", "-qO-", url]].concat();
    Ok(lab.shoal(host, line)?.success()?.trim().to_owned())
}

#[test]
fn the_containers_of_a_pod_share_an_address_that_outlives_them() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "blue"])?.success()?;
        lab.shoal("w1", ["pod", "create", "--network", "blue", "-p", "8080:80", "shop"])?.success()?;
        let run = |name: &str, more: &[&str]| {
            let line = [&["run", "-d", "--pod", "shop", "--restart", "always", "--name", name, "page"], more].concat();
            lab.shoal("w1", line)?.success()
        };
        run("web", &["serve"])?;
        run("side", &["serve", "81"])?;
        lab.shoal("m1", ["run", "-d", "--name", "far", "--network", "blue", "page", "idle"])?.success()?;
        let address = || {
            let pod = inspected(lab, "w1", &["pod", "inspect", "shop"])?;
            let ip = pod["Networks"]["blue"]["IPAddress"].as_str().context("an address")?;
            Ok::<_, anyhow::Error>(ip.to_owned())
        };
        let before = address()?;
        let works = || {
            ensure!(page(lab, "w1", &["side"], "http://localhost/")? == "shop", "they reach each other on loopback");
            for url in ["http://shop/", "http://shop:81/"] {
                ensure!(page(lab, "m1", &["far"], url)? == "shop", "{url} from another host");
            }
            let answer = lab.exec("m1", ["curl", "-sS", "-m3", "http://172.31.0.101:8080/"])?.success()?;
            ensure!(answer.trim() == "shop", "the published port gives {answer}");
            Ok(())
        };
        works()?;
        let listed = lab.shoal("w1", ["ps"])?.success()?;
        ensure!(listed.contains("web") && !listed.contains("shop"), "a pod is no container: {listed}");

        // A member that crashes starts again in the same network, with and without the daemon.
        let pid =
            |name: &str| Ok::<_, anyhow::Error>(inspected(lab, "w1", &["inspect", name])?["State"]["Pid"].to_string());
        lab.exec("w1", ["kill", "-9", &pid("web")?])?.success()?;
        eventually("the pod works after a crash", SETTLE_TIMEOUT, works)?;
        let side = pid("side")?;
        lab.lab(["stop", "w1"])?.success()?;
        lab.exec("w1", ["kill", "-9", &side])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        eventually("the pod works after a restart of the daemon", SETTLE_TIMEOUT, works)?;

        let refused = lab.shoal("w1", ["pod", "rm", "shop"])?.failure(4)?;
        ensure!(refused.contains("is running, and uses the network of shop"), "{refused}");
        lab.shoal("w1", ["pod", "stop", "shop"])?.success()?;
        let listed = lab.shoal("w1", ["ps", "-q"])?.success()?;
        ensure!(listed.is_empty(), "{listed}");
        lab.shoal("w1", ["pod", "start", "shop"])?.success()?;
        eventually("the pod works after a stop", SETTLE_TIMEOUT, works)?;

        // A prune removes the stopped containers, which frees their names. The pod keeps its network and its port.
        lab.shoal("w1", ["pod", "stop", "shop"])?.success()?;
        lab.shoal("w1", ["system", "prune", "-f"])?.success()?;
        run("web", &["serve"])?;
        run("side", &["serve", "81"])?;
        eventually("the pod works after a prune", SETTLE_TIMEOUT, works)?;
        ensure!(address()? == before, "the address has changed");

        lab.shoal("w1", ["pod", "rm", "-f", "shop"])?.success()?;
        let left = lab.shoal("w1", ["ps", "-a", "-q"])?.success()?;
        ensure!(left.is_empty(), "{left}");
        eventually("the namespace is gone", SETTLE_TIMEOUT, || {
            let left = lab.exec("w1", ["ip", "netns", "list"])?.success()?;
            ensure!(!left.contains("task"), "{left}");
            Ok(())
        })
    })
}

#[test]
fn a_container_may_share_the_network_of_another_one() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        let at = "w1";
        lab.shoal(at, ["run", "-d", "--name", "vpn", "-p", "8080:80", "page", "idle"])?.success()?;
        lab.shoal(at, ["run", "-d", "--name", "app", "--network", "container:vpn", "page", "serve"])?.success()?;
        let answers = || {
            let answer = lab.exec("m1", ["curl", "-sS", "-m3", "http://172.31.0.101:8080/"])?.success()?;
            ensure!(answer.trim() == "vpn", "{answer}");
            Ok(())
        };
        eventually("the port leads to the other container", SETTLE_TIMEOUT, answers)?;
        // In Docker, the other container has no network from here on.
        lab.shoal(at, ["restart", "-t", "1", "vpn"])?.success()?;
        eventually("it still does after a restart", SETTLE_TIMEOUT, answers)?;
        lab.shoal(at, ["stop", "-t", "1", "vpn"])?.success()?;
        ensure!(page(lab, at, &["app"], "http://localhost/")? == "vpn", "the network stays");
        for (flags, part) in [
            (&["--network", "container:vpn", "-p", "81"][..], "publish"),
            (&["--network", "container:vpn", "--hostname", "x"], "hostname"),
            (&["--network", "container:nosuch"], "there is no container nosuch"),
            (&["--pod", "vpn"], "vpn is a container, not a pod"),
        ] {
            let said = lab.shoal(at, [&["run", "--rm"], flags, &["page", "true"]].concat())?;
            ensure!(!said.status.success() && said.stderr.contains(part), "{flags:?}: {said}");
        }
        lab.shoal(at, ["rm", "vpn"])?.failure(4)?;
        lab.shoal(at, ["rm", "-f", "vpn"])?.success()?;
        eventually("the other container has ended", SETTLE_TIMEOUT, || {
            let state = inspected(lab, at, &["inspect", "app"])?["State"].clone();
            ensure!(state["Status"] == "exited", "{state}");
            Ok(())
        })?;
        lab.shoal(at, ["start", "app"])?.failure(4)?;
        lab.shoal(at, ["rm", "app"])?.success().map(drop)
    })
}

#[test]
fn each_task_of_a_service_has_its_sidecars() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "blue"])?.success()?;
        let sidecar = "--name side --health-cmd 'test -e /tmp/well' --health-interval 500ms page \
                       sh -c 'echo hello; exec serve 81'";
        let create = ["service", "create", "--name", "web", "--replicas", "2", "--network", "blue"];
        let create = [&create, &["--sidecar", sidecar, "page", "serve"][..]].concat();
        lab.shoal("m1", create)?.success()?;
        let tasks = || {
            let rows: Vec<Value> = lab.shoal("m1", ["service", "ps", "--format", "json", "web"])?.json()?;
            let running = rows.iter().filter(|task| task["DesiredState"] == "Running");
            Ok::<_, anyhow::Error>(running.map(|task| task["ID"].to_string()).collect::<Vec<_>>())
        };
        let before = tasks()?;
        ensure!(before.len() == 2, "{before:?}");
        let works = || {
            ensure!(page(lab, "m1", &["web.1"], "http://localhost:81/")? == "web-1", "the sidecar answers");
            ensure!(page(lab, "m1", &["-c", "side", "web.1"], "http://localhost/")? == "web-1", "the task answers it");
            Ok(())
        };
        works()?;
        let lines = lab.shoal("m1", ["service", "logs", "--raw", "-c", "side", "web"])?.success()?;
        ensure!(lines == "hello\nhello\n", "{lines}");

        // A sidecar that ends, or is not healthy, starts again, and the task goes on.
        for end in ["kill $(pidof httpd)", "rm /tmp/well"] {
            lab.shoal("m1", ["exec", "-c", "side", "web.1", "sh", "-c", end])?;
            eventually("the sidecar has started again", SETTLE_TIMEOUT, || {
                lab.shoal("m1", ["exec", "-c", "side", "web.1", "test", "-e", "/tmp/well"])?.success()?;
                works()
            })?;
        }
        ensure!(tasks()? == before, "{:?}", tasks()?);

        // A release whose sidecar crashes fails, and leaves both replicas with the one that works.
        let crashes = "--name side page httpd -f -h /nosuch";
        let said = lab.shoal("m1", ["service", "update", "--update-monitor", "5s", "--sidecar-add", crashes, "web"])?;
        ensure!(said.stderr.contains("its sidecar side has exited"), "{said}");
        ensure!(page(lab, "m1", &["web.2"], "http://localhost:81/")? == "web-2");
        eventually("the first replica has its old sidecar", SETTLE_TIMEOUT, works)?;

        // Whoever looks into a task does not keep its address from the next one.
        let debug = ["run", "-d", "--name", "debug", "--network", "container:web.1", "page", "sleep", "1000"];
        let rows: Vec<Value> = lab.shoal("m1", ["service", "ps", "--format", "json", "web"])?.json()?;
        let first = rows.iter().find(|task| task["Name"] == "web.1" && task["DesiredState"] == "Running");
        let host = first.and_then(|task| task["Node"].as_str()).context("web.1 is on no host")?;
        lab.shoal(host, debug)?.success()?;
        lab.shoal("m1", ["service", "update", "--update-monitor", "0s", "--sidecar-rm", "side", "web"])?.success()?;
        ensure!(inspected(lab, host, &["inspect", "debug"])?["State"]["Status"] == "exited");
        lab.shoal("m1", ["exec", "-c", "side", "web.1", "true"])?.failure(3)?;

        let add = ["service", "update", "--timeout", "3s", "--sidecar-add", "--name bad page nosuch", "web"];
        let said = lab.shoal("m1", add)?;
        ensure!(said.stderr.contains("its sidecar bad cannot start"), "{said}");
        let typo = [
            "service",
            "create",
            "--no-resolve-image",
            "--name",
            "typo",
            "--timeout",
            "8s",
            "--sidecar",
            "--name side --stop-timeout 1 page idle",
        ];
        let said = lab.shoal("m1", [&typo, &["127.0.0.1:9/nosuch:1"][..]].concat())?;
        ensure!(said.stderr.contains("rejected") && said.stderr.contains("nosuch"), "{said}");
        // The log of a sidecar says why its task has failed. A task goes on without its sidecar, and says so.
        let ends = ["service", "create", "-d", "--name", "ends", "--restart-condition", "none", "--sidecar"];
        let ends =
            [&ends[..], &["--name log page sh -c 'echo side; exec idle'", "page", "sh", "-c", "sleep 1; exit 3"]];
        lab.shoal("m1", ends.concat())?.success()?;
        let fails = ["service", "create", "--name", "fails", "--sidecar", "--name log page false", "page", "serve"];
        lab.shoal("m1", fails)?.success()?;
        eventually("both can be seen", SETTLE_TIMEOUT, || {
            let listed = lab.shoal("m1", ["service", "ps", "ends", "fails"])?.success()?;
            let is_seen = listed.contains("Failed") && listed.contains("its sidecar log ends again and again");
            ensure!(is_seen, "{listed}");
            let lines = lab.shoal("m1", ["service", "logs", "--raw", "-c", "log", "ends"])?.success()?;
            ensure!(lines == "side\n", "{lines}");
            Ok(())
        })?;
        // A sidecar that has always failed holds up no release.
        lab.shoal("m1", ["service", "update", "--update-monitor", "1s", "--env-add", "A=new", "fails"])?.success()?;
        ensure!(lab.shoal("m1", ["exec", "fails.1", "sh", "-c", "echo $A"])?.success()? == "new\n");
        lab.shoal("m1", ["service", "rm", "web", "typo", "ends", "fails"])?.success()?;
        eventually("nothing is left of the tasks", SETTLE_TIMEOUT, || {
            let left = lab.exec("w1", ["ip", "netns", "list"])?.success()?;
            ensure!(!left.contains("task"), "{left}");
            Ok(())
        })
    })
}
