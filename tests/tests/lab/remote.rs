//! Commands from another machine: contexts, and ssh.

pub(super) mod laptop;

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};

use laptop::{GROUP, LAPTOP, Laptop};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const DOCKER_API: &str = "/run/shoal/api/docker.sock";

const STACK: &str = r#"
services:
  web:
    image: page
    command: [sh, -c, "echo $$GREETING $$COLOUR $$(cat /motd); exec idle"]
    environment: {GREETING: "${GREETING}"}
    env_file: web.env
    configs: [motd]
    deploy:
      placement: {constraints: [node.hostname==m1]}
      update_config: {monitor: 0s}
configs:
  motd: {file: motd.txt}
"#;

#[test]
fn a_user_works_from_another_machine() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        lab.import("page")?;
        for host in ["m1", "m2"] {
            let settings = format!("socket-group = {GROUP}\ndocker-api = \"{DOCKER_API}\"\n");
            fs::write(lab.dir(host)?.join("daemon.toml"), settings)?;
            lab.lab(["stop", host])?.success()?;
            lab.lab(["start", host])?.success()?;
            eventually("it is a manager again", SETTLE_TIMEOUT, || lab.shoal(host, ["node", "ls"])?.success())?;
        }
        let laptop = &Laptop::with_sshd_on(lab, &["m1", "m2", LAPTOP])?;
        a_context_is_chosen_by_flag_variable_or_use(lab, laptop).context("contexts")?;
        each_failure_says_its_cause(laptop).context("failures")?;
        a_stack_is_deployed_with_the_users_files(laptop).context("stack")?;
        terminals_and_signals_reach_a_container(laptop).context("terminals")?;
        files_travel_both_ways(lab, laptop).context("files")?;
        dockers_client_needs_no_docker_on_the_host(lab, laptop).context("docker")?;
        a_host_of_another_cluster_is_refused(lab, laptop).context("another cluster")?;
        the_next_manager_answers_if_the_first_is_off(lab, laptop).context("first host off")
    })
}

fn once(laptop: &Laptop<'_>, line: &str) -> anyhow::Result<Output> {
    laptop.with_one_login(|| laptop.sh(line)).with_context(|| line.to_owned())
}

fn has(text: String, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}

fn a_context_is_chosen_by_flag_variable_or_use(lab: &Lab, laptop: &Laptop<'_>) -> anyhow::Result<()> {
    laptop.sh("shoal context create prod ssh://ops@m2 ssh://ops@m1:2222/run/remote/host/shoal.sock")?.success()?;
    has(laptop.sh("shoal info")?.failure(7)?, "'shoal context use prod'")?;
    has(once(laptop, "shoal --context prod info")?.success()?, "Host: m2")?;
    has(once(laptop, "SHOAL_CONTEXT=prod shoal info")?.success()?, "Host: m2")?;
    has(once(laptop, "SHOAL_CONTEXT=prod SHOAL_HOST=ssh://ops@m1 shoal info")?.success()?, "Host: m1")?;
    has(laptop.sh("shoal context use prod && shoal context ls")?.success()?, "prod *")?;
    ensure!(laptop.sh("shoal context show")?.success()? == "prod\n");
    let cluster = laptop.sh("shoal context inspect --format '{{.Cluster}}'")?.success()?;
    has(once(laptop, "shoal -H ssh://ops@m1 info")?.success()?, &format!("Cluster id: {cluster}"))?;
    // On a busy machine, a shared login may answer too late.
    eventually("commands share a login", SETTLE_TIMEOUT, || {
        let before = laptop.logins()?;
        laptop.sh("shoal ps && shoal service ls")?.success()?;
        ensure!(laptop.logins()? == before);
        Ok(())
    })?;
    has(laptop.sh("shoal context rm prod")?.failure(4)?, "the current one")?;
    has(laptop.sh("shoal --context test ps")?.failure(3)?, "there is no context test")?;

    // What runs in a lab stays there.
    let user = ["env", "SHOAL_CONFIG=/run/laptop/.config/shoal", "SHOAL_CONTEXT=prod", "shoal", "info"];
    has(lab.exec(LAPTOP, user)?.success()?, "Host: w1")?;
    for line in ["shoal --context prod lab ls", "shoal -H ssh://m1 config check"] {
        has(laptop.sh(line)?.failure(2)?, "acts on the machine that runs it")?;
    }
    has(laptop.sh("shoal leave")?.failure(2)?, "about one host")
}

fn each_failure_says_its_cause(laptop: &Laptop<'_>) -> anyhow::Result<()> {
    for (host, status, cause) in [
        ("ssh://stranger@m1", 7, "Permission denied"),
        ("ssh://ops@m1:2223", 7, "Connection refused"),
        ("ssh://ops@m1/run/no.sock", 7, "no shoal daemon answers at /run/no.sock"),
        ("ssh://guest@m1", 8, "socket-group"),
        ("ssh://-v", 2, "does not begin with '-'"),
    ] {
        has(laptop.sh(&format!("shoal -H {host} ps"))?.failure(status)?, cause)?;
    }
    has(laptop.sh("shoal context create workers ssh://root@w1")?.failure(7)?, "does not answer as a manager")
}

fn a_stack_is_deployed_with_the_users_files(laptop: &Laptop<'_>) -> anyhow::Result<()> {
    for (name, text) in [("stack.yml", STACK), ("web.env", "COLOUR=blue\n"), ("motd.txt", "laptop\n")] {
        fs::write(laptop.file(name)?, text)?;
    }
    once(laptop, "GREETING=hello shoal stack deploy -c stack.yml shop")?.success()?;
    laptop.with_one_login(|| {
        let mut logs = laptop.at_terminal("shoal service logs -f shop_web")?;
        logs.until("hello blue laptop")?;
        logs.type_in("\x03")?;
        logs.end()
    })?;
    has(once(laptop, "shoal service ps web")?.failure(3)?, "did you mean shop_web?")?;

    fs::write(laptop.file("bind.yml")?, "services: {web: {image: page, volumes: ['./site:/www']}}")?;
    has(once(laptop, "shoal stack diff -c bind.yml site")?.failure(2)?, "mounts /run/laptop/site of its host")?;

    // Completion gives up after a short time, which a busy machine may need.
    let complete = "SHOAL_CONTEXT=default SHOAL_COMPLETE=fish shoal -- shoal --context prod service ps sh";
    eventually("a name is completed", SETTLE_TIMEOUT, || has(laptop.sh(complete)?.success()?, "shop_web"))
}

fn terminals_and_signals_reach_a_container(laptop: &Laptop<'_>) -> anyhow::Result<()> {
    once(laptop, "shoal run -d --name box --node m1 page idle")?.success()?;
    let (status, shown) = laptop.with_one_login(|| {
        let mut shell = laptop.at_terminal("shoal exec -it --node m1 box sh")?;
        shell.until_raw()?;
        shell.ask("echo $((6 * 7))", "42")?;
        shell.type_in("exit 3\n")?;
        shell.end()
    })?;
    ensure!(status == Some(3), "{shown}");

    // The terminal sends Ctrl-C to ssh too, which has to outlive it.
    let (status, shown) = laptop.with_one_login(|| {
        let program = "trap 'exit 9' INT; echo ready; while :; do sleep 0.1; done";
        let mut run = laptop.at_terminal(&format!("shoal run --rm page sh -c \"{program}\""))?;
        run.until("ready")?;
        run.type_in("\x03")?;
        run.end()
    })?;
    ensure!(status == Some(9), "{shown}");
    Ok(())
}

fn files_travel_both_ways(lab: &Lab, laptop: &Laptop<'_>) -> anyhow::Result<()> {
    laptop.sh("head -c 3000000 /dev/urandom > sent")?.success()?;
    once(laptop, "shoal cp --node m1 sent box:/tmp/file")?.success()?;
    once(laptop, "shoal cp --node m1 box:/tmp/file back && cmp sent back")?.success()?;

    once(laptop, "tar -c sent | shoal image import - data:1")?.success()?;
    once(laptop, "shoal image save -o data.tar data:1")?.success()?;
    once(laptop, "cat data.tar | shoal image load --all-nodes")?.success()?;
    for host in lab.hosts() {
        lab.shoal(host, ["image", "inspect", "data:1"])?.success()?;
    }

    has(once(laptop, "shoal backup -o saved")?.success()?, "Services: 1")?;
    has(laptop.sh("shoal restore --dry-run saved")?.success()?, "The backup is intact")
}

fn dockers_client_needs_no_docker_on_the_host(lab: &Lab, laptop: &Laptop<'_>) -> anyhow::Result<()> {
    let list = "DOCKER_HOST=ssh://ops@m1 docker service ls";
    has(laptop.sh(list)?.success()?, "shop_web")?;
    has(laptop.sh("ssh ops@m1 docker service ls")?.success()?, "shop_web")?;
    fs::write(lab.dir("m1")?.join("daemon.toml"), "")?;
    has(laptop.sh(list)?.failure(1)?, "set docker-api in /etc/shoal/daemon.toml")
}

fn a_host_of_another_cluster_is_refused(lab: &Lab, laptop: &Laptop<'_>) -> anyhow::Result<()> {
    let new_cluster = || {
        lab.shoal(LAPTOP, ["leave", "--force"])?.success()?;
        lab.shoal(LAPTOP, ["init"])?.success()
    };
    laptop.sh("shoal context create wide ssh://root@w1 ssh://ops@m1")?.success()?;
    new_cluster()?;
    let skipped = laptop.sh("shoal --context wide info")?;
    has(skipped.stderr.clone(), "ssh://root@w1 is a host of another cluster")?;
    has(skipped.success()?, "Host: m1")?;
    has(laptop.sh("shoal context create mixed ssh://ops@m1 ssh://root@w1")?.failure(4)?, "another cluster")?;

    laptop.sh("shoal context create test ssh://root@w1")?.success()?;
    new_cluster()?;
    has(laptop.sh("shoal --context test network create blue")?.failure(4)?, "another cluster")?;
    ensure!(!lab.shoal(LAPTOP, ["network", "ls"])?.success()?.contains("blue"));
    ensure!(
        laptop.sh("shoal context rm wide test && shoal context ls -q")?.success()? == "wide\ntest\ndefault\nprod\n"
    );
    Ok(())
}

fn the_next_manager_answers_if_the_first_is_off(lab: &Lab, laptop: &Laptop<'_>) -> anyhow::Result<()> {
    lab.lab(["power-off", "m2"])?.success()?;
    eventually("the others have a leader", SETTLE_TIMEOUT, || lab.shoal("m1", ["node", "ls"])?.success())?;
    let info = laptop.sh("shoal info")?;
    has(info.stderr.clone(), "warning: cannot connect to ssh://ops@m2")?;
    has(info.success()?, "Host: m1")
}
