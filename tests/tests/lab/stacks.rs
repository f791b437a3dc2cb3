//! Stacks: what `shoal stack` does with a file.

use std::{collections::BTreeMap, ffi::OsString, fs, thread, time::Duration};

use anyhow::ensure;
use shoal_tests::{Lab, Output, Shape, built, eventually, in_lab};

use super::survive::leader;

const FILE: &str = r#"
services:
  web:
    image: page
    command: serve
    hostname: web
    ports: ["8088:80"]
    networks: [front]
    secrets: [key]
    deploy: { replicas: 2, update_config: { monitor: 0s } }
  db:
    image: page
    command: serve
    hostname: ${DB:-db}
    networks: [front]
    volumes: ["data:/data"]
    deploy: { update_config: { monitor: 0s } }
networks:
  front: {}
volumes:
  data: {}
secrets:
  key: { file: ./key.txt }
"#;
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

fn stack(lab: &Lab, args: &[&str]) -> anyhow::Result<Output> {
    let file = lab.dir("m1")?.join("stack.yml");
    let deploy = ["stack", "deploy", "--quiet", "--compose-file"].map(str::as_ref);
    let args = args.iter().map(|arg| arg.as_ref());
    lab.shoal("m1", deploy.into_iter().chain([file.as_os_str()]).chain(args))
}

/// How often a stack is removed and deployed: `STACK_ROUNDS`.
fn rounds() -> usize {
    std::env::var("STACK_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(5)
}

/// What each host has when the stack is gone: links, namespaces, mounts, lines of its nftables rules, cgroups, and
/// descriptors of the daemon in tens.
fn left(lab: &Lab) -> anyhow::Result<BTreeMap<String, Vec<usize>>> {
    eventually("the stack is gone", EXIT_TIMEOUT, || {
        for list in [["network", "ls"], ["secret", "ls"], ["service", "ls"]] {
            let left = lab.shoal("m1", list)?.success()?;
            ensure!(!left.contains("shop"), "{left}");
        }
        let count = |host: &str| {
            // The namespaces of the mesh and the tunnel go last.
            let namespaces = lab.exec(host, ["ls", "/run/shoal/netns"])?.success()?;
            ensure!(namespaces.is_empty(), "{host}: {namespaces}");
            let counted =
                "ip -o link; ip -o -all netns list; ls /run/shoal/netns; cat /proc/self/mounts; nft list ruleset";
            let lines =
                counted.split(';').map(|command| Ok(lab.exec(host, ["sh", "-c", command])?.success()?.lines().count()));
            let mut lines: Vec<usize> = lines.collect::<anyhow::Result<_>>()?;
            lines.push(fs::read_dir(format!("/proc/{}/fd", lab.daemon(host)?))?.count() / 10);
            Ok((host.to_owned(), lines))
        };
        ["m1", "w1"].into_iter().map(count).collect()
    })
}

#[test]
fn a_stack_is_deployed_again_and_again_and_leaves_nothing() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let dir = lab.dir("m1")?;
        fs::write(dir.join("stack.yml"), FILE)?;
        fs::write(dir.join("key.txt"), "one")?;
        stack(lab, &["shop"])?.success()?;
        for host in ["m1", "w1"] {
            let page = lab.exec(host, ["curl", "-sS", "-m3", "http://127.0.0.1:8088/"])?.success()?;
            ensure!(page.trim() == "web", "{host} gives {page}");
        }
        // They find each other by the names of the file.
        let tasks = lab.shoal("m1", ["stack", "ps", "-q", "shop"])?.success()?;
        let db = tasks.lines().next().unwrap_or_default();
        let page = lab.shoal("m1", ["exec", db, "timeout", "3", "wget", "-qO-", "http://web/"])?.success()?;
        ensure!(page.trim() == "web", "{page}");

        let again = stack(lab, &["--dry-run", "shop"])?;
        ensure!(again.success()?.is_empty(), "the same file changes nothing");
        stack(lab, &["shop"])?.success()?;
        ensure!(lab.shoal("m1", ["stack", "ps", "-q", "shop"])?.success()? == tasks, "no task was replaced");

        fs::write(dir.join("key.txt"), "two")?;
        let planned = stack(lab, &["--dry-run", "shop"])?;
        ensure!(planned.stdout.starts_with("secret shop_key changed\nservice shop_web changed\n"), "{planned}");
        // The first rounds create what a host keeps, such as connections.
        let mut before = BTreeMap::new();
        for round in 0..=rounds() {
            lab.shoal("m1", ["stack", "rm", "shop"])?.success()?;
            if round == 1 {
                before = left(lab)?;
            }
            if round < rounds() {
                stack(lab, &["shop"])?.success()?;
            }
        }
        eventually("the hosts have no more than after one round", EXIT_TIMEOUT, || {
            let after = left(lab)?;
            let mut counts = after.values().flatten().zip(before.values().flatten());
            ensure!(
                counts.all(|(now, then)| now <= then),
                "after one round: {before:?}, after {}: {after:?}",
                rounds()
            );
            Ok(())
        })
    })
}

#[test]
fn a_deploy_that_cannot_work_leaves_the_old_stack() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let dir = lab.dir("m1")?;
        fs::write(dir.join("stack.yml"), FILE)?;
        fs::write(dir.join("key.txt"), "one")?;
        stack(lab, &["shop"])?.success()?;
        let list = || lab.shoal("m1", ["service", "ls"])?.success();
        let before = list()?;
        let taken = FILE.replace("hostname: ${DB:-db}", "ports: [\"8088:80\"]").replace("replicas: 2", "replicas: 3");
        fs::write(dir.join("stack.yml"), taken)?;
        let refused = stack(lab, &["shop"])?;
        ensure!(refused.stderr.contains("8088") && list()? == before, "{refused}");
        fs::write(dir.join("stack.yml"), FILE.replace("hostname: web", "hostnam: web"))?;
        let refused = stack(lab, &["shop"])?;
        ensure!(refused.stderr.contains("stack.yml:6:5: unknown key `hostnam`"), "{refused}");

        // What `service create` refuses because no host could run it, a stack cannot have either.
        let full = "replicas: 2, placement: { max_replicas_per_node: 2 }, update_config: { order: start-first }";
        fs::write(dir.join("stack.yml"), FILE.replace("replicas: 2, update_config: { monitor: 0s }", full))?;
        let refused = stack(lab, &["shop"])?;
        ensure!(refused.stderr.contains("update-order") && list()? == before, "{refused}");
        let other = "data: { driver_opts: { type: tmpfs, device: tmpfs } }";
        fs::write(dir.join("stack.yml"), FILE.replace("data: {}", other))?;
        eventually("the volume that the host has is known", EXIT_TIMEOUT, || {
            let refused = stack(lab, &["--dry-run", "shop"])?;
            ensure!(refused.stderr.contains("volume rm --node m1 shop_data"), "{refused}");
            Ok(())
        })?;
        Ok(())
    })
}

#[test]
fn a_plan_says_what_will_be_chosen_and_is_refused_once_the_stack_has_changed() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let dir = lab.dir("m1")?;
        fs::write(dir.join("stack.yml"), FILE)?;
        fs::write(dir.join("key.txt"), "one")?;
        let plan = dir.join("shop.plan").into_os_string();
        let write = || stack(lab, &["--plan", plan.to_str().unwrap_or_default(), "shop"]);
        let apply = || lab.shoal("m1", ["stack".as_ref(), "apply".as_ref(), "--quiet".as_ref(), plan.as_os_str()]);

        let planned = write()?;
        ensure!(planned.stderr.contains("shop.plan contains secrets in clear"), "{planned}");
        let planned = planned.success()?;
        ensure!(lab.shoal("m1", ["service", "ls", "-q"])?.success()?.is_empty(), "a plan changes nothing");
        apply()?.success()?;
        let vip = "VIP {{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}";
        let vip = lab.shoal("m1", ["service", "inspect", "--format", vip, "shop_web"])?.success()?;
        let vip = vip.trim().split('/').next().unwrap_or_default();
        let subnet = "subnet {{range .IPAM.Config}}{{.Subnet}}{{end}}";
        let subnet = lab.shoal("m1", ["network", "inspect", "--format", subnet, "shop_front"])?.success()?;
        for said in [vip, subnet.trim(), "port *:8088->80/tcp", "tasks: 1 on m1, 1 on w1"] {
            ensure!(planned.contains(said), "{said}: {planned}");
        }

        fs::write(dir.join("stack.yml"), FILE.replace("hostname: web", "hostname: site"))?;
        let planned = write()?.success()?;
        for said in ["\"web\" becomes \"site\"", "2 tasks are replaced"] {
            ensure!(planned.contains(said), "{said}: {planned}");
        }
        lab.shoal("m1", ["service", "scale", "--detach", "shop_web=1"])?.success()?;
        let outdated = apply()?;
        ensure!(!outdated.status.success() && outdated.stderr.contains("plan"), "{outdated}");
        ensure!(stack(lab, &["--dry-run", "shop"])?.stdout.contains("becomes \"site\""), "nothing was changed");
        Ok(())
    })
}

/// Each in the middle of a deploy, after so many milliseconds.
const KILLS: [(&str, u64); 6] =
    [("client", 20), ("client", 60), ("leader", 60), ("client", 100), ("client", 140), ("leader", 100)];

#[test]
fn a_killed_client_or_leader_leaves_the_old_stack_or_the_new_one() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        lab.import("page")?;
        let shoal = built()?;
        let dir = lab.dir("m1")?;
        // Each object of the stack differs between the two.
        let new = FILE.replace("hostname: web", "hostname: site").replace("${DB:-db}", "base");
        let new = new.replace("front", "back").replace("file: ./key.txt", "file: ./new.txt");
        for (name, content) in [("old.yml", FILE), ("new.yml", &new), ("key.txt", "one"), ("new.txt", "two")] {
            fs::write(dir.join(name), content)?;
        }
        let [old, new] = ["old.yml", "new.yml"].map(|name| dir.join(name).into_os_string());
        let deploy = |file: &OsString, how: &str| -> Vec<OsString> {
            let words = ["stack", "deploy", "--quiet", "--prune", how, "-c"].map(OsString::from);
            words.into_iter().chain([file.clone(), "shop".into()]).collect()
        };
        let (mut olds, mut news) = (0, 0);
        for (victim, after) in KILLS {
            let leader = leader(lab, "m1")?;
            let at = if leader == "m2" { "m3" } else { "m2" };
            lab.shoal(at, deploy(&old, "--detach"))?.success()?;
            let within = format!("{}", after as f64 / 1000.0);
            thread::scope(|scope| -> anyhow::Result<()> {
                let client = scope.spawn(|| {
                    let limit = if victim == "client" { &within } else { "30" };
                    let killed = ["timeout", "-s", "KILL", limit].map(OsString::from);
                    let words = killed.into_iter().chain([shoal.clone().into_os_string()]);
                    lab.exec(at, words.chain(deploy(&new, "--detach")))
                });
                if victim == "leader" {
                    thread::sleep(Duration::from_millis(after));
                    lab.lab(["kill", &leader])?.success()?;
                }
                client.join().map_err(|_| anyhow::anyhow!("the client's thread failed"))?.map(drop)
            })?;
            // The killed host may have the data of `db`, and nothing is pruned before the new `db` runs.
            if victim == "leader" {
                lab.lab(["start", &leader])?.success()?;
            }
            eventually("the stack is one of the two", EXIT_TIMEOUT, || {
                // It prints what would change.
                let differs = |file: &OsString| -> anyhow::Result<bool> {
                    let planned = lab.shoal(at, deploy(file, "--dry-run"))?;
                    ensure!(planned.stderr.is_empty(), "{planned}");
                    Ok(!planned.stdout.is_empty())
                };
                match [differs(&old)?, differs(&new)?] {
                    [false, true] => olds += 1,
                    [true, false] => news += 1,
                    both => {
                        anyhow::bail!("the stack differs from the old file: {}, from the new: {}", both[0], both[1])
                    }
                }
                Ok(())
            })?;
        }
        eprintln!("{olds} times the old stack, {news} times the new one");
        Ok(())
    })
}

/// The page ends at once if the migration has not run before it, and is not started again.
const ORDER: &str = r#"
services:
  migrate:
    image: page
    command: sh -c "sleep 2; echo $VERSION > /data/version"
    volumes: ["data:/data"]
  web:
    image: page
    command: sh -c "grep -q $VERSION /data/version && exec serve"
    volumes: ["data:/data"]
    depends_on:
      migrate: { condition: service_completed_successfully }
    restart: "no"
    deploy: { update_config: { monitor: 0s } }
volumes:
  data: {}
"#;

#[test]
fn a_service_starts_after_what_it_depends_on() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let dir = lab.dir("m1")?;
        for version in ["v1", "v2"] {
            fs::write(dir.join("stack.yml"), ORDER.replace("$VERSION", version))?;
            stack(lab, &["shop"])?.success()?;
        }
        fs::write(dir.join("stack.yml"), ORDER.replace("$VERSION", "v3").replace("echo v3 > /data/version", "false"))?;
        let failed = stack(lab, &["shop"])?;
        ensure!(failed.stderr.contains("service shop_web waits for shop_migrate"), "{failed}");
        let web = lab.shoal("m1", ["exec", "shop_web", "cat", "/data/version"])?;
        ensure!(web.stdout == "v2\n", "the former version goes on: {web}");
        Ok(())
    })
}

const VERSIONS: &str = "
services:
  web:
    image: page
    command: $COMMAND
    secrets: [key]
    volumes: ['cache:/cache']
    deploy: { restart_policy: { delay: 100ms }, update_config: { monitor: $MONITOR } }
volumes:
  cache: { driver_opts: { type: tmpfs, device: tmpfs, o: size=$SIZE } }
secrets:
  key: { file: ./key.txt }
";

#[test]
fn a_start_that_would_fail_stops_no_task_and_a_broken_stack_is_rolled_back() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let deploy = |command: &str, size: &str, key: &str| {
            // With a short monitor time, a task could count as proven before a busy host has reported its end.
            let file = VERSIONS.replace("$MONITOR", if command == "idle" { "1s" } else { "1m" });
            fs::write(lab.dir("m1")?.join("stack.yml"), file.replace("$COMMAND", command).replace("$SIZE", size))?;
            fs::write(lab.dir("m1")?.join("key.txt"), key)?;
            stack(lab, &["shop"])
        };
        let run = |line: &str| lab.shoal("m1", line.split_whitespace());
        deploy("idle", "1m", "good")?.success()?;
        let tasks = run("service ps -q shop_web")?.success()?;
        let refused = deploy("idle", "2m", "good")?.failure(2)?;
        ensure!(refused.contains("it has another value of the option o"), "{refused}");
        ensure!(run("service ps -q shop_web")?.success()? == tasks);

        for key in ["bad", "worse"] {
            deploy("'false'", "1m", key)?.failure(5)?;
        }
        eventually("the slot is back at its last good version", EXIT_TIMEOUT, || {
            let key = run("exec shop_web.1 cat /run/secrets/key")?.success()?;
            ensure!(key == "good", "{key}");
            Ok(())
        })?;
        run("stack rollback shop")?.success()?;
        ensure!(run("exec shop_web.1 cat /run/secrets/key")?.success()? == "good");
        run("stack rollback shop")?.failure(4).map(drop)
    })
}
