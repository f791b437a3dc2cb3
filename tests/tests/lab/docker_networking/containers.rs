//! Standalone containers: their life cycle, their input and output, and restarts.

use super::*;
use shoal_tests::{Shape, in_lab};

pub(super) fn a_container_is_run_stopped_started_and_inspected(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    // On a worker.
    let at = "w1";
    let said = lab.shoal(at, ["run", "--rm", "page", "sh", "-c", "echo out; echo err >&2; exit 7"])?;
    ensure!(said.status.code() == Some(7) && said.stdout == "out\n" && said.stderr.contains("err"), "{said}");
    run(lab, at, "box", &["-e", "COLOUR=blue", "--user", "0", "-w", "/tmp"], &["idle"])?;
    let echoed = lab.shoal(at, ["exec", "-e", "SIZE=9", "box", "sh", "-c", "echo $COLOUR $SIZE $(pwd); exit 3"])?;
    ensure!(echoed.status.code() == Some(3) && echoed.stdout == "blue 9 /tmp\n", "{echoed}");
    // As an administrator would inspect it, with the pid and the namespace.
    let asked = "{{.State.Pid}} {{.NetworkSettings.SandboxKey}} {{.NetworkSettings.IPAddress}}";
    let said = lab.shoal(at, ["inspect", "-f", asked, "box"])?.success()?;
    let [pid, key, ip] = said.split_whitespace().collect::<Vec<_>>()[..] else { anyhow::bail!("{said}") };
    for by in [vec!["-t", pid, "-n"], vec![&format!("--net={key}")]] {
        let seen = lab.exec(at, [vec!["nsenter"], by, vec!["ip", "-j", "addr"]].concat())?.success()?;
        ensure!(seen.contains(&format!("\"local\":\"{ip}\"")), "{ip}: {seen}");
    }
    lab.shoal(at, ["exec", "box", "sh", "-c", "echo kept > /tmp/file"])?.success()?;
    lab.shoal(at, ["stop", "-t", "2", "box"])?.success()?;
    ensure!(status(lab, at, "box")? == "exited", "{}", status(lab, at, "box")?);
    let listed = lab.shoal(at, ["ps"])?.success()?;
    ensure!(!listed.contains("box") && lab.shoal(at, ["ps", "-a"])?.success()?.contains("box"), "{listed}");
    lab.shoal(at, ["start", "box"])?.success()?;
    ensure!(lab.shoal(at, ["exec", "box", "cat", "/tmp/file"])?.success()? == "kept\n", "its files stay");
    lab.shoal(at, ["restart", "-t", "1", "box"])?.success()?;
    ensure!(lab.shoal(at, ["exec", "box", "cat", "/tmp/file"])?.success()? == "kept\n", "its files stay");
    ensure!(lab.shoal("m1", ["ps", "--all-nodes"])?.success()?.contains("box"), "seen from a manager");
    lab.shoal(at, ["kill", "box"])?.success()?;
    ensure!(lab.shoal(at, ["wait", "box"])?.success()?.trim() == "137", "killed");

    run(lab, at, "talker", &[], &["sh", "-c", "for n in 1 2 3; do echo line $n; done; exec idle"])?;
    eventually("the log is complete", SETTLE_TIMEOUT, || {
        let log = lab.shoal(at, ["logs", "--tail", "2", "talker"])?.success()?;
        ensure!(log == "line 2\nline 3\n", "{log}");
        Ok(())
    })?;
    let stats = lab.shoal(at, ["stats", "--no-stream", "talker"])?.success()?;
    ensure!(stats.contains("talker"), "{stats}");
    lab.shoal(at, ["rm", "-f", "box", "talker"])?.success()?;
    for _ in 0..2 {
        lab.shoal(at, ["create", "--rm", "--name", "passing", "page", "true"])?.success()?;
        lab.shoal(at, ["start", "-a", "passing"])?.success()?;
    }
    // Anonymous volumes are removed with --rm and by `rm -v`.
    let volumes = lab.dir(at)?.join("data/volumes");
    let volumes = || std::fs::read_dir(&volumes).map_or(0, |all| all.flatten().filter(is_volume).count());
    // When the command returns, the container is gone and its name is free.
    for _ in 0..3 {
        let verb = ["run", "--rm", "--name", "passing", "-v", "/data", "page"];
        lab.shoal(at, verb.into_iter().chain(["sh", "-c", "echo x > /data/file"]))?.success()?;
        ensure!(volumes() == 0, "{}", volumes());
    }
    for (flag, left) in [("-fv", 0), ("-f", 1)] {
        run(lab, at, "box", &["-v", "/data"], &["idle"])?;
        lab.shoal(at, ["rm", flag, "box"])?.success()?;
        ensure!(volumes() == left, "rm {flag}: {}", volumes());
    }
    let hosts = lab.shoal(at, ["run", "--rm", "--add-host", "up:host-gateway", "page", "cat", "/etc/hosts"])?;
    ensure!(hosts.success()?.contains("172.17.0.1\tup\n"), "the host by its default bridge");
    let left = lab.shoal(at, ["ps", "-a", "-q"])?.success()?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}

/// Removed volumes are first moved into a hidden directory beside the others.
fn is_volume(entry: &std::fs::DirEntry) -> bool {
    !entry.file_name().to_string_lossy().starts_with('.')
}

#[test]
fn a_container_can_be_restarted_right_after_it_ended() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let publish = ["-p", "8000-8005:80-85"];
        run(lab, "m1", "again", &publish, &["sh", "-c", "echo started; exec idle"])?;
        // The network is removed and created again with each restart, also if an earlier daemon has created it.
        lab.lab(["kill", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        for starts in 2..14 {
            lab.shoal("m1", ["restart", "-t", "0", "again"])?.success()?;
            ensure!(
                status(lab, "m1", "again")? == "running",
                "after {starts} starts: {}",
                inspect(lab, "m1", "again")?
            );
            eventually("the program begins", SETTLE_TIMEOUT, || {
                let said = lab.shoal("m1", ["logs", "again"])?.success()?;
                ensure!(said == "started\n".repeat(starts), "{starts} starts: {said}");
                Ok(())
            })?;
        }
        // A container that cannot be started again reports the new error, not its previous exit code.
        lab.shoal("m1", ["run", "--name", "once", "page", "sh", "-c", "rm /bin/sh; exit 7"])?.failure(7)?;
        let why = lab.shoal("m1", ["start", "once"])?.failure(5)?;
        let state = inspect(lab, "m1", "once")?["State"].clone();
        ensure!(why.contains("not found") && state["ExitCode"] == 127 && state["Status"] == "exited", "{why} {state}");
        Ok(())
    })
}

#[test]
fn the_exit_status_is_the_programs_or_says_why_it_did_not_start() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let fails = |line: &str, code: i32, part: &str| -> anyhow::Result<()> {
            let said = lab.shoal("m1", line.split(' '))?.failure(code)?;
            ensure!(said.contains(part), "{line}: {said}");
            Ok(())
        };
        run(lab, "m1", "box", &[], &["idle"])?;
        lab.shoal("m1", ["exec", "box", "sh", "-c", "echo hello > /tmp/text; chmod 755 /tmp/text"])?.success()?;
        for (program, code, why) in [
            ("no-such-program", 127, "not found in $PATH"),
            ("/no/such/program", 127, "no such file or directory"),
            ("/etc", 126, "is a directory"),
            ("/etc/passwd", 126, "permission denied"),
        ] {
            fails(&format!("run --rm page {program}"), code, why)?;
            fails(&format!("run --rm -d page {program}"), code, why)?;
            fails(&format!("exec box {program}"), code, why)?;
            fails(&format!("exec -d box {program}"), code, why)?;
        }
        fails("exec box /tmp/text", 126, "exec format error")?;
        // If the program exists, its own exit code counts.
        fails("run --rm page sh -c no-such-program", 127, "not found")?;
        fails("run --rm page false", 1, "")?;
        // Errors of Shoal itself.
        fails("run --rm no-such-image:1", 125, "no-such-image:1")?;
        fails("run --no-such-flag page true", 125, "--no-such-flag")?;
        fails("run --userns host page true", 125, "not supported yet")?;
        fails("run --name box page true", 125, "box")?;
        fails("container run --network nowhere page true", 125, "nowhere")?;
        fails("exec none true", 3, "none")?;
        let left = lab.shoal("m1", ["ps", "-a", "--format", "{{.Names}}"])?.success()?;
        ensure!(left == "box\n", "{left}");

        // `inspect` still shows the error later, also after a restart of the daemon.
        lab.shoal("m1", ["create", "--name", "bad", "page", "no-such-program"])?.success()?;
        fails("start -a bad", 127, "not found in $PATH")?;
        fails("start bad", 5, "not found in $PATH")?;
        let known = || -> anyhow::Result<()> {
            let seen = inspect(lab, "m1", "bad")?["State"].clone();
            ensure!(seen["ExitCode"] == 127 && seen["Status"] == "exited", "{seen}");
            ensure!(seen["Error"].as_str().is_some_and(|e| e.contains("not found in $PATH")), "{seen}");
            Ok(())
        };
        known()?;
        lab.lab(["kill", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        eventually("the restarted daemon knows the error", SETTLE_TIMEOUT, known)?;
        run(lab, "m1", "later", &[], &["idle"])?;
        known()?;
        // The next command finds a container as the last one left it.
        for name in ["ended-1", "ended-2", "ended-3"] {
            lab.shoal("m1", ["run", "--name", name, "page", "sh", "-c", "exit 3"])?.failure(3)?;
            let state = inspect(lab, "m1", name)?["State"].clone();
            ensure!(state["ExitCode"] == 3 && state["Status"] == "exited", "{state}");
        }
        lab.shoal("m1", ["kill", "later"])?.success()?;
        lab.shoal("m1", ["rm", "later"])?.success().map(drop)
    })
}

#[test]
fn a_manager_forwards_commands_to_another_hosts_container() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let on_w1 = |verb: &[&'static str], rest: &[&'static str]| {
            lab.shoal("m1", [verb, &["--node", "w1"], rest].concat())?.success()
        };
        on_w1(&["run", "-d"], &["--name", "far", "page", "serve"])?;
        ensure!(!lab.shoal("m1", ["exec", "far", "true"])?.status.success(), "m1 has none of that name");
        let written = lab.exec("w1", ["hostname"])?.success()?;
        let read = on_w1(&["exec"], &["far", "cat", "/proc/sys/kernel/hostname"])?;
        ensure!(read == lab.shoal("w1", ["exec", "far", "cat", "/proc/sys/kernel/hostname"])?.success()?, "{read}");
        ensure!(read != written, "{read} is the host's own name");
        ensure!(on_w1(&["exec", "-i"], &["far", "cat"])?.is_empty());
        ensure!(on_w1(&["top"], &["far"])?.contains("httpd -f -p 80"));
        ensure!(on_w1(&["stats", "--no-stream"], &["far"])?.contains("far"));
        // In the foreground, with output and exit status.
        let ran = lab.shoal("m1", ["run", "--node", "w1", "--rm", "page", "sh", "-c", "echo out; exit 7"])?;
        ensure!((ran.stdout.trim(), ran.status.code()) == ("out", Some(7)), "{ran}");
        on_w1(&["run", "-d"], &["--name", "wrote", "page", "sh", "-c", "echo written; exit 3"])?;
        ensure!(on_w1(&["wait"], &["wrote"])?.trim() == "3");
        ensure!(on_w1(&["logs"], &["wrote"])?.contains("written"));
        // A signal reaches the container on its host.
        on_w1(&["kill"], &["far"])?;
        eventually("it is killed", SETTLE_TIMEOUT, || {
            let status = status(lab, "w1", "far")?;
            ensure!(status == "exited", "{status}");
            Ok(())
        })?;
        // Users of a worker may not do this.
        lab.shoal("m1", ["run", "-d", "--name", "near", "page", "idle"])?.success()?;
        let asked = lab.shoal("w1", ["exec", "--node", "m1", "near", "true"])?;
        ensure!(asked.status.code() == Some(8), "{asked}");
        let gone = lab.shoal("m1", ["exec", "--node", "w9", "far", "true"])?;
        ensure!(gone.status.code() == Some(3) && gone.stderr.contains("w9"), "{gone}");
        // A host that is down accepts no commands for later.
        on_w1(&["run", "-d"], &["--name", "lost", "page", "idle"])?;
        lab.lab(["power-off", "w1"])?.success()?;
        eventually("w1 is down", SETTLE_TIMEOUT, || {
            let nodes = lab.shoal("m1", ["node", "ls"])?.success()?;
            ensure!(nodes.contains("Down"), "{nodes}");
            Ok(())
        })?;
        let listed = lab.shoal("m1", ["ps", "--all-nodes"])?.success()?;
        ensure!(listed.lines().any(|l| l.contains("lost") && l.contains("its host is down")), "{listed}");
        for line in [&["stop", "lost"][..], &["wait", "lost"], &["start", "wrote"], &["create", "page", "idle"]] {
            let refused = lab.shoal("m1", [&line[..1], &["--node", "w1"], &line[1..]].concat())?.failure(7)?;
            ensure!(refused.contains("host w1 is down"), "{refused}");
        }
        on_w1(&["rm", "-f"], &["lost"]).map(drop)
    })
}

/// As after a boot, a restart finds a path of the host missing.
fn what_comes_late_is_waited_for(lab: &Lab) -> anyhow::Result<()> {
    let path = lab.dir("w1")?.join("late");
    let flags = ["--restart", "always", "--stop-signal", "SIGRTMIN+3", "-v", &format!("{}:/late", path.display())];
    ensure!(run(lab, "w1", "early", &flags, &["idle"]).is_err(), "a start by the user fails");
    std::fs::create_dir(&path)?;
    run(lab, "w1", "late", &flags, &["sh", "-c", "trap 'exit 37' 37; until [ -e /late/end ]; do sleep 0.1; done"])?;
    let away = path.with_extension("away");
    std::fs::rename(&path, &away)?;
    std::fs::write(away.join("end"), "")?;
    eventually("it waits for the path", SETTLE_TIMEOUT, || {
        let state = &inspect(lab, "w1", "late")?["State"];
        ensure!(state["Status"] == "restarting" && state["ExitCode"] == 125, "{state}");
        Ok(())
    })?;
    std::fs::create_dir(&path)?;
    eventually("it runs again", SETTLE_TIMEOUT, || {
        ensure!(status(lab, "w1", "late")? == "running");
        Ok(())
    })?;
    ensure!(status(lab, "w1", "early")? != "running");
    lab.shoal("w1", ["stop", "late"])?.success()?;
    let seen = inspect(lab, "w1", "late")?;
    ensure!(seen["RestartCount"] == 1 && seen["State"]["ExitCode"] == 37, "{seen}");
    Ok(())
}

#[test]
fn a_host_restarts_its_containers_without_a_manager() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        run(lab, "w1", "phoenix", &["--restart", "always"], &["idle"])?;
        run(lab, "w1", "mortal", &["--restart", "on-failure:2"], &["sh", "-c", "exit 5"])?;
        eventually("the policy gives up", SETTLE_TIMEOUT, || {
            let seen = inspect(lab, "w1", "mortal")?;
            ensure!(seen["RestartCount"] == 2 && seen["State"]["ExitCode"] == 5, "{seen}");
            ensure!(seen["State"]["Status"] == "exited", "{seen}");
            Ok(())
        })?;
        what_comes_late_is_waited_for(lab)?;
        let id = id(lab, "w1", "phoenix")?;
        let first_process = || -> anyhow::Result<String> {
            let find = format!("grep -l {id} /proc/[0-9]*/cgroup | cut -d/ -f3 | sort -n | head -1");
            let pid = lab.exec("w1", ["sh", "-c", &find])?.success()?.trim().to_owned();
            ensure!(!pid.is_empty(), "it does not run");
            Ok(pid)
        };
        let before = first_process()?;
        lab.lab(["kill", "m1"])?.success()?;
        lab.exec("w1", ["kill", "-9", &before])?.success()?;
        eventually("it runs again", SETTLE_TIMEOUT, || {
            let now = first_process()?;
            ensure!(now != before, "still {now}");
            Ok(now)
        })?;
        // After its restart, the daemon finds the container unchanged.
        lab.lab(["kill", "w1"])?.success()?;
        lab.lab(["start", "m1", "w1"])?.success()?;
        eventually("the managers report that it runs", SETTLE_TIMEOUT, || {
            ensure!(status(lab, "w1", "phoenix")? == "running", "{}", status(lab, "w1", "phoenix")?);
            Ok(())
        })
    })
}
