//! Two teams on one cluster: ana deploys `shop*`, and bob deploys `bank`. Each scenario tries one way from her stack into
//! his, with the commands that users have.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const CANARY: &str = "canary-77d2";
const ON_W1: &str = "deploy: {update_config: {monitor: 0s}, placement: {constraints: [node.hostname==w1]}}";
const CREATE: &str = "service create --update-monitor 0s --constraint node.hostname==w1";
/// The status of a program that busybox's `timeout` has ended.
const TIMED_OUT: i32 = 143;
const REGISTRY: &str = "127.0.0.1:5000";

struct Teams<'a> {
    lab: &'a Lab,
}

/// Runs lines of the shell in the directory of m1.
impl Teams<'_> {
    fn sh(&self, line: &str) -> anyhow::Result<Output> {
        self.lab.exec("m1", ["sh", "-c", &format!("cd '{}' && {line}", self.lab.dir("m1")?.display())])
    }

    fn root(&self, line: &str) -> anyhow::Result<String> {
        self.sh(&format!("shoal {line}"))?.success().context(line.to_owned())
    }

    fn user(&self, name: &str, line: &str) -> anyhow::Result<Output> {
        self.sh(&format!("SHOAL_TOKEN=$(cat {name}.token) shoal -H tls://172.31.0.11 {line}"))
    }

    fn ana(&self, line: &str) -> anyhow::Result<String> {
        self.user("ana", line)?.success().context(line.to_owned())
    }

    fn bob(&self, line: &str) -> anyhow::Result<String> {
        self.user("bob", line)?.success().context(line.to_owned())
    }

    /// Checks that ana's command fails, and says why. Returns the message.
    fn refuses(&self, line: &str, why: &str) -> anyhow::Result<String> {
        let output = self.user("ana", line)?;
        let message = output.stderr.clone();
        ensure!(output.success().is_err() && message.contains(why), "{line}: expected {why:?} in: {message}");
        Ok(message)
    }

    fn write(&self, file: &str, text: &str) -> anyhow::Result<()> {
        Ok(fs::write(self.lab.dir("m1")?.join(file), text)?)
    }
}

fn has(text: &str, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}

type Scenario = (&'static str, fn(&Teams<'_>) -> anyhow::Result<()>);

fn with_teams(scenarios: &[Scenario]) -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let teams = Teams { lab };
        for (name, stacks) in [("ana", "shop*"), ("bob", "bank")] {
            teams.root(&format!("user create {name} --grant 'deploy:{stacks}' --grant use:apps --no-invitation"))?;
            teams.root(&format!("token create --user {name} --ttl 1h > {name}.token"))?;
        }
        let failed = scenarios.iter().filter_map(|(name, scenario)| scenario(&teams).context(*name).err());
        let failures: Vec<String> = failed.map(|error| format!("{error:#}")).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
        Ok(())
    })
}

macro_rules! named {
    ($($scenario:ident),+ $(,)?) => { &[$((stringify!($scenario), $scenario)),+] };
}

#[test]
fn what_teams_share_has_an_owner() -> anyhow::Result<()> {
    with_teams(named![
        a_config_is_no_way_into_a_service_with_a_mount,
        a_volume_with_options_needs_the_grant_at_each_use,
        own_names_come_first_on_a_shared_network,
        the_default_bridge_keeps_teams_apart,
        a_floating_address_belongs_to_the_stack_of_its_service,
        a_pull_replaces_no_loaded_image_and_a_login_is_granted,
        a_stack_owns_the_volumes_of_its_file,
        real_time_priority_is_a_capability,
        quotas_and_pools_leave_room_for_others,
    ])
}

#[test]
fn records_and_answers_tell_the_truth_and_nothing_of_others() -> anyhow::Result<()> {
    with_teams(named![
        labels_do_not_name_a_container_or_a_user,
        the_audit_has_the_caller_and_limits_refusals,
        no_error_quotes_a_variable,
        a_refusal_names_nothing_of_another_stack,
        a_second_writer_is_refused_and_learns_nothing_of_the_first,
        unfinished_requests_do_not_stop_the_metrics,
    ])
}

fn a_config_is_no_way_into_a_service_with_a_mount(teams: &Teams<'_>) -> anyhow::Result<()> {
    teams.write("script", "exec idle")?;
    teams.write("mine", "cat /host/hostname; exec idle")?;
    let agent =
        format!("agent: {{image: page, command: sh /script, configs: [script], volumes: ['/etc:/host:ro'], {ON_W1}}}");
    teams.write("agent.yml", &format!("services:\n  {agent}\nconfigs:\n  script: {{file: script}}\n"))?;
    teams.root("stack deploy -c agent.yml shop")?;
    let before = teams.root("service inspect shop_agent")?;
    has(&teams.refuses("config update shop_script mine", "mounts:shop")?, "shop_agent")?;
    let other = format!("other: {{image: page, command: idle, configs: [script], {ON_W1}}}");
    teams.write("other.yml", &format!("services:\n  {other}\nconfigs:\n  script: {{file: mine}}\n"))?;
    teams.refuses("stack deploy -c other.yml shop", "mounts:shop")?;
    ensure!(teams.root("service inspect shop_agent")? == before);
    teams.ana("stack rm shop").map(drop)
}

fn a_volume_with_options_needs_the_grant_at_each_use(teams: &Teams<'_>) -> anyhow::Result<()> {
    let read = "run --rm --name shop_reader -v shop_files:/c page cat /c/passwd";
    teams.root("user update ana --grant-add 'mounts:shop*'")?;
    teams.ana("volume create --opt type=none --opt o=bind --opt device=/etc shop_files")?;
    has(&teams.ana(read)?, "root:")?;
    teams.root("user update ana --grant-rm 'mounts:shop*'")?;
    teams.refuses(read, "mounts:shop")?;
    teams.refuses("service create -d --name shop_reader --mount src=shop_files,dst=/c page idle", "mounts:shop")?;
    teams.refuses("volume export shop_files -o files.tar", "mounts:shop").map(drop)
}

fn own_names_come_first_on_a_shared_network(teams: &Teams<'_>) -> anyhow::Result<()> {
    teams.root("network create -d overlay apps_net")?;
    let service = |name: &str, host: &str, networks: &str| {
        format!("  {name}: {{image: page, command: serve, hostname: {host}, networks: {networks}, {ON_W1}}}\n")
    };
    let networks = "networks:\n  private:\n  apps_net: {external: true}\n";
    let bank = [("web", "front", "[apps_net, private]"), ("db", "his", "[private]"), ("api", "his-api", "[apps_net]")];
    let shop = [("db", "hers", "[apps_net, private]"), ("api", "her-api", "[apps_net]")];
    for (file, services) in [("bank.yml", &bank[..]), ("shop.yml", &shop[..])] {
        let services: String = services.iter().map(|(name, host, on)| service(name, host, on)).collect();
        teams.write(file, &format!("services:\n{services}{networks}"))?;
    }
    teams.bob("stack deploy -c bank.yml bank")?;
    let deployed = teams.user("ana", "stack deploy -c shop.yml shop")?;
    ensure!(deployed.stderr.contains("apps_net") && !deployed.stderr.contains("bank"), "{deployed}");
    deployed.success()?;
    eventually("each team reaches its own services", SETTLE_TIMEOUT, || {
        let pages = teams.bob("exec bank_web.1 sh -c 'for name in db api shop_db; do wget -qO- $name; done'")?;
        ensure!(pages == "his\nhis-api\nhers\n", "{pages}");
        ensure!(teams.ana("exec shop_db.1 wget -qO- api")? == "her-api\n");
        Ok(())
    })?;
    teams.root("trace bank_web db:80")?;
    teams.root("trace shop_db api:80")?;
    has(&teams.sh("shoal doctor --format '{{.Code}} {{.Object}}'")?.stdout, "NameShared")?;
    teams.refuses("service create -d --name shop_x --network name=apps_net,alias=bank_db page idle", "deploy:bank")?;
    teams.ana("stack rm shop")?;
    teams.bob("stack rm bank").map(drop)
}

fn the_default_bridge_keeps_teams_apart(teams: &Teams<'_>) -> anyhow::Result<()> {
    teams.bob(&format!("{CREATE} --name bank_pay --hostname his -p 8081:80 page serve"))?;
    teams.bob("run -d --node w1 --name bank_peer page idle")?;
    teams.ana("run -d --node w1 --name shop_x --hostname pay.example.test page serve")?;
    teams.root("run -d --node w1 --name one --hostname first page serve")?;
    let his = teams.bob("exec bank_pay.1 hostname -i")?;
    let his = his.split_whitespace().next().context("an address")?;
    let get = format!("timeout 3 wget -qO- {his}");
    eventually("his own container reaches it", SETTLE_TIMEOUT, || {
        has(&teams.bob(&format!("exec --node w1 bank_peer {get}"))?, "his")
    })?;
    let blocked = teams.user("ana", &format!("exec --node w1 shop_x {get}"))?;
    // The kernel gives up on ARP after 3 s too.
    if !blocked.stderr.contains("No route to host") {
        blocked.failure(TIMED_OUT)?;
    }
    has(&teams.sh(&format!("shoal trace shop_x {his}:80"))?.stdout, "different teams")?;
    has(&teams.ana("exec --node w1 shop_x timeout 10 wget -qO- 172.31.0.101:8081")?, "his")?;
    for name in ["pay.example.test", "shop_x"] {
        ensure!(teams.user("bob", &format!("exec bank_pay.1 timeout 3 wget -qO- {name}"))?.success().is_err());
    }
    let first = teams.root("exec --node w1 one hostname -i")?;
    has(&teams.root(&format!("run --rm --node w1 page timeout 10 wget -qO- {}", first.trim()))?, "first")?;
    teams.root("service rm bank_pay")?;
    teams.root("rm -f --node w1 bank_peer shop_x one").map(drop)
}

fn a_floating_address_belongs_to_the_stack_of_its_service(teams: &Teams<'_>) -> anyhow::Result<()> {
    teams.bob("service create -d --name bank_site page serve")?;
    teams.root("address create -d 172.31.0.250 --service bank_site")?;
    let take = "service create -d --name shop_site -p 172.31.0.250:443:80 page serve";
    let refusal = teams.refuses(take, "172.31.0.250")?;
    ensure!(!refusal.contains("bank"), "{refusal}");
    teams.refuses("run -d --name shop_site -p 172.31.0.250:443:80 page serve", "172.31.0.250")?;
    teams.bob("service update -d --publish-add 172.31.0.250:443:80 bank_site")?;
    teams.root("address rm 172.31.0.250")?;
    teams.bob("service rm bank_site").map(drop)
}

fn a_pull_replaces_no_loaded_image_and_a_login_is_granted(teams: &Teams<'_>) -> anyhow::Result<()> {
    let store = teams.lab.dir("m1")?.join("registry");
    let settings =
        format!("version: 0.1\nstorage: {{filesystem: {{rootdirectory: {store:?}}}}}\nhttp: {{addr: '{REGISTRY}'}}\n");
    teams.write("registry.yml", &settings)?;
    // It ends with its host.
    teams.sh("(docker-registry serve registry.yml >/dev/null 2>&1 &)")?.success()?;
    teams.root("save -o page.tar page")?;
    let [app, public, private] = ["bank/app", "all/base", "bank/private"].map(|name| format!("{REGISTRY}/{name}:1"));
    for image in [&app, &public, &private] {
        let push =
            format!("skopeo --insecure-policy copy --dest-tls-verify=false docker-archive:page.tar docker://{image}");
        eventually("the registry takes the image", SETTLE_TIMEOUT, || teams.sh(&push)?.success())?;
    }
    teams.lab.import_with(&app, &["ENV BUILT=here"])?;
    teams.refuses(&format!("pull {app}"), "images")?;
    has(&teams.root(&format!("run --rm {app} env"))?, "BUILT=here")?;
    teams.ana(&format!("pull {public}"))?;

    teams.sh(&format!("echo {CANARY} | shoal login -u ci --password-stdin {REGISTRY}"))?.success()?;
    let run = format!("run --rm --name shop_private {private} echo ran");
    teams.refuses(&run, "shoal registry grant")?;
    teams.refuses(&format!("pull {private}"), "shoal registry grant")?;
    teams.root(&format!("registry grant {REGISTRY}/bank 'shop*'"))?;
    has(&teams.ana(&run)?, "ran")?;
    teams.root(&format!("registry revoke {REGISTRY}/bank 'shop*'"))?;
    teams.refuses(&run, "shoal registry grant").map(drop)
}

fn a_stack_owns_the_volumes_of_its_file(teams: &Teams<'_>) -> anyhow::Result<()> {
    let service = format!("ledger: {{image: page, command: idle, volumes: ['d:/d'], {ON_W1}}}");
    teams.write("ledger.yml", &format!("services:\n  {service}\nvolumes:\n  d: {{name: shopping-ledger}}\n"))?;
    teams.root("stack deploy -c ledger.yml bank")?;
    teams.bob(&format!("exec bank_ledger.1 sh -c 'echo {CANARY} > /d/rows'"))?;
    let read = "run --rm --node w1 --name shop_reader -v shopping-ledger:/d page cat /d/rows";
    teams.refuses(read, "shopping-ledger")?;
    teams.bob("stack rm bank")?;
    eventually("no container has the volume", SETTLE_TIMEOUT, || {
        has(&teams.root("volume ls --node w1 -f dangling=true")?, "shopping-ledger")
    })?;
    ensure!(!teams.ana("volume ls --node w1")?.contains("ledger"));
    teams.ana("volume prune -af --node w1")?;
    teams.refuses("volume rm --node w1 shopping-ledger", "shopping-ledger")?;
    teams.refuses(read, "shopping-ledger")?;
    has(&teams.bob(&read.replace("shop_reader", "bank_reader"))?, CANARY)
}

fn real_time_priority_is_a_capability(teams: &Teams<'_>) -> anyhow::Result<()> {
    for limit in ["rtprio=99", "nice=40"] {
        teams.refuses(&format!("run --rm --name shop_fast --ulimit {limit} page true"), "capabilities:shop")?;
    }
    teams.ana("run --rm --name shop_fast --ulimit nofile=512 --ulimit rtprio=0 page true").map(drop)
}

fn quotas_and_pools_leave_room_for_others(teams: &Teams<'_>) -> anyhow::Result<()> {
    teams.refuses("network create -d overlay --allow-overlap --subnet 10.0.0.0/8 shop_all", "host:shop")?;
    teams.refuses("stack quota shop --tasks 100", "admin")?;
    teams.root("stack quota shop --tasks 3 --memory 100M --networks 1")?;
    let create = "service create -d --name shop_many page idle";
    teams.refuses(create, "memory")?;
    teams.ana(&create.replace("-d", "-d --limit-memory 30M --replicas 2"))?;
    teams.refuses("service scale -d shop_many=4", "it has 2, would have 4, and may have 3")?;
    teams.refuses("service update -d --limit-memory 60M shop_many", "120 MiB")?;
    teams.ana("network create -d overlay shop_one")?;
    teams.refuses("network create -d overlay shop_two", "quota of networks")?;
    has(&teams.ana("stack quota")?, "2 of 3")?;
    teams.bob("service create -d --name bank_many --replicas 4 page idle")?;
    ensure!(!teams.bob("stack quota")?.contains("shop"));
    Ok(())
}

fn labels_do_not_name_a_container_or_a_user(teams: &Teams<'_>) -> anyhow::Result<()> {
    for label in ["shoal.task.name=bank_db.1", "shoal.user=bob", "com.docker.stack.namespace=bank"] {
        teams.refuses(&format!("run --rm --name shop_x --label {label} page true"), "label")?;
    }
    // The labels of an image are text that users write too.
    teams.lab.import_with("labelled", &["LABEL shoal.task.name=bank_db.1 shoal.user=bob"])?;
    let receiver = "import socket as s; a = s.socket(s.AF_UNIX, s.SOCK_DGRAM); a.bind('/run/systemd/journal/socket')\n\
                    out = open('received', 'wb', 0)\nwhile True: out.write(a.recv(65536))";
    teams.write("journal.py", receiver)?;
    teams.sh("mkdir -p /run/systemd/journal; (setsid python3 journal.py </dev/null >/dev/null 2>&1 &)")?.success()?;
    eventually("the receiver listens", SETTLE_TIMEOUT, || teams.sh("cat received")?.success())?;
    teams.ana("run --rm --name shop_x --log-driver journald labelled echo line")?;
    eventually("the line arrives under her container's name", SETTLE_TIMEOUT, || {
        let received = teams.sh("cat received")?.success()?;
        ensure!(received.contains("CONTAINER_NAME=shop_x\n") && !received.contains("bank"), "{received}");
        Ok(())
    })?;
    let events = teams.root("events --since 1h --until 0s -f type=container")?;
    ensure!(events.contains("shop_x") && !events.contains("bob"), "{events}");
    Ok(())
}

fn the_audit_has_the_caller_and_limits_refusals(teams: &Teams<'_>) -> anyhow::Result<()> {
    let (lab, socket) = (teams.lab, "/run/docker-api.sock");
    fs::write(
        lab.dir("w1")?.join("daemon.toml"),
        format!("docker-api = 'unix://{socket}'\ndocker-api-write = true\n"),
    )?;
    lab.lab(["stop", "w1"])?.success()?;
    lab.lab(["start", "w1"])?.success()?;
    let create = format!(
        "curl -sSf --unix-socket {socket} -H 'Content-Type: application/json' -d '{{\"Image\": \"page\", \"Cmd\": [\"idle\"]}}' \
         'http://docker/containers/create?name=by-api'"
    );
    eventually("the worker creates a container", SETTLE_TIMEOUT, || lab.exec("w1", ["sh", "-c", &create])?.success())?;

    teams.bob("service create -d --name bank_web page serve")?;
    teams.refuses("trace node:m1 172.31.0.101:22", "host:*")?;
    teams.sh("for n in $(seq 130); do SHOAL_TOKEN=$(cat ana.token) shoal -H tls://172.31.0.11 stack rm bank; done")?;
    let records = lab.shoal("m1", ["audit", "--format", "json"])?.json::<Value>()?;
    let by_api =
        records.iter().find(|record| record["Target"] == "by-api page").context("a record of the container")?;
    ensure!(by_api["User"] == "docker-api", "{by_api}");
    let hers = records.iter().filter(|record| record["User"] == "ana" && record["Refusal"] != "");
    let actions: Vec<&str> = hers.filter_map(|record| record["Action"].as_str()).collect();
    ensure!(actions.contains(&"Trace") && (100..125).contains(&actions.len()), "{actions:?}");
    Ok(())
}

fn no_error_quotes_a_variable(teams: &Teams<'_>) -> anyhow::Result<()> {
    teams.ana(&format!(
        "service create -d --name shop_env -e 'URL=db://app:{CANARY}@{{{{.Node.Labels.zone}}}}' page idle"
    ))?;
    let tasks = eventually("the task fails", SETTLE_TIMEOUT, || {
        let tasks = teams.root("service ps --no-trunc shop_env")?;
        has(&tasks, "URL").map(|()| tasks)
    })?;
    let bundle = teams.root("support -o -")?;
    ensure!(bundle.contains("shop_env") && !bundle.contains(CANARY) && !tasks.contains(CANARY), "{tasks}");
    teams.ana("service rm shop_env").map(drop)
}

fn a_refusal_names_nothing_of_another_stack(teams: &Teams<'_>) -> anyhow::Result<()> {
    teams.root(&format!("volume create --opt type=nfs --opt o=addr=127.0.0.1 --opt device=:/{CANARY} bank_nas"))?;
    let answer = |volume: &str| {
        let mount =
            format!("src={volume},dst=/d,volume-opt=type=nfs,volume-opt=device=:/guess,volume-opt=o=addr=127.0.0.1");
        let refusal =
            teams.refuses(&format!("service create -d --name shop_nas --mount {mount} page idle"), "lacks")?;
        anyhow::Ok(refusal.replace(volume, "VOLUME"))
    };
    ensure!(answer("bank_nas")? == answer("bank_none")?);
    teams.bob("service create -d --name bank_hidden page idle")?;
    let id = teams.bob("service inspect --format {{.ID}} bank_hidden")?;
    let by_id = teams.refuses(&format!("service rm {}", id.trim()), "no service")?;
    let mistyped = teams.refuses("service inspect bank_hiden", "no service")?;
    ensure!(!by_id.contains("bank") && !mistyped.contains("bank_hidden"), "{by_id}{mistyped}");
    Ok(())
}

fn a_second_writer_is_refused_and_learns_nothing_of_the_first(teams: &Teams<'_>) -> anyhow::Result<()> {
    let dir = teams.lab.dir("m1")?.join("tables");
    let file = |labels: &str, mount: &str| {
        let deploy = format!("deploy: {{labels: [{labels}], update_config: {{monitor: 0s}}}}");
        format!("services: {{db: {{image: page, command: idle, volumes: [{mount}], {deploy}}}}}")
    };
    let plain = format!("'{}:/d'", dir.display());
    teams.sh(&format!("mkdir tables {CANARY} && echo 15 >tables/PG_VERSION"))?.success()?;
    teams.write("vault.yml", &file("", &format!("{plain}, '{}:/{CANARY}'", dir.with_file_name(CANARY).display())))?;
    teams.root("stack deploy -c vault.yml vault")?;
    teams.root("user create cleo --grant deploy:stage --grant mounts:stage --no-invitation")?;
    teams.root("token create --user cleo --ttl 1h > cleo.token")?;
    let local = format!("{{type: bind, source: '{}', target: /d, bind: {{x-shoal-data: local}}}}", dir.display());
    for own in [file("", &plain), file("", &local), file(&format!("'x-shoal-shares={}'", dir.display()), &plain)] {
        teams.write("stage.yml", &own)?;
        eventually("the host has found the database", SETTLE_TIMEOUT, || {
            has(&teams.user("cleo", "stack deploy --dry-run -c stage.yml stage")?.stderr, "runs a database")
        })?;
        let said = teams.user("cleo", "stack deploy -c stage.yml stage")?.failure(2)?;
        has(&said, "give each stack its own name or path")?;
        // Without the grant for mounts, she does not learn that the directory is in use.
        let denied = teams.refuses("stack deploy -c stage.yml shop_stage", "mounts")?;
        ensure!(!denied.contains("database"), "{denied}");
        ensure!([&said, &denied].iter().all(|it| !it.contains("vault") && !it.contains(CANARY)), "{said}{denied}");
    }
    teams.root("stack rm vault").map(drop)
}

fn unfinished_requests_do_not_stop_the_metrics(teams: &Teams<'_>) -> anyhow::Result<()> {
    teams.write("daemon.toml", "metrics-listen = '127.0.0.1:9323'\n")?;
    teams.lab.lab(["stop", "m1"])?.success()?;
    teams.lab.lab(["start", "m1"])?.success()?;
    let scrape = "curl -sSf -m 50 http://127.0.0.1:9323/metrics";
    eventually("the metrics are served", SETTLE_TIMEOUT, || teams.sh(scrape)?.success())?;
    let client = format!(
        "import os, socket\nheld = [socket.create_connection(('127.0.0.1', 9323)) for _ in range(260)]\n\
         for one in held: one.send(b'GET /metrics HTTP/1.1\\r\\nHost: h\\r\\nContent-Length: 9\\r\\n\\r\\nhalf')\n\
         exit(os.system('{scrape}') != 0)"
    );
    teams.write("slow.py", &client)?;
    has(&teams.sh("python3 slow.py")?.success()?, "shoal_")
}
