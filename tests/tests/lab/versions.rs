//! A task keeps the ports, files, rights and data of its own version, and a rollback finds them again.

use anyhow::ensure;
use shoal_tests::{Lab, built, eventually, in_shared_lab, scenarios};
use std::fs;

use super::drain::{BROKEN, IMAGE, SETTLE_TIMEOUT, SHAPE, has, notes, serving, shoal};

const CREATE: &str = "service create --update-monitor 1s --restart-delay 0s";

#[test]
fn versions_on_two_hosts() -> anyhow::Result<()> {
    in_shared_lab(
        SHAPE,
        scenarios![
            a_port_leads_to_the_old_target_while_the_new_version_fails,
            a_rollback_finds_its_secret_and_its_volume,
            a_task_of_a_removed_service_keeps_its_rights_until_it_has_ended,
            a_rollback_does_not_run_a_completed_job_again,
        ],
    )
}

fn fail_update(lab: &Lab, flags: &str) -> anyhow::Result<String> {
    lab.shoal("m1", ["service", "update"].into_iter().chain(BROKEN).chain(flags.split_whitespace()))?.failure(5)
}

fn a_port_leads_to_the_old_target_while_the_new_version_fails(lab: &Lab) -> anyhow::Result<()> {
    const NEXT: &str = "127.0.0.1:1/box:2";
    [IMAGE, NEXT].into_iter().try_for_each(|image| lab.import(image))?;
    notes(lab, &format!("{CREATE} --name web --update-order start-first -p 9405:8000 {IMAGE} serve 8000"))?;
    fail_update(lab, &format!("--image {NEXT} --publish-rm 8000 --publish-add 9405:8080 web"))?;
    for host in lab.hosts() {
        lab.exec(host, "curl -sS --fail --noproxy * --max-time 5 http://172.31.0.11:9405/".split(' '))?.success()?;
    }
    has(&shoal(lab, "service ls")?.success()?, &["1/1 (update paused)", &format!("{IMAGE} (wanted: {NEXT})")])
}

fn a_rollback_finds_its_secret_and_its_volume(lab: &Lab) -> anyhow::Result<()> {
    lab.import(IMAGE)?;
    for name in ["old", "new"] {
        let file = lab.dir("m1")?.join(name);
        fs::write(&file, name)?;
        notes(lab, &format!("secret create {name} {}", file.display()))?;
    }
    let flags = "--name db --constraint node.hostname==m1 --secret old --mount src=data,dst=/d";
    notes(lab, &format!("{CREATE} {flags} {IMAGE} idle"))?;
    lab.shoal("m1", ["exec", "db", "sh", "-c", "echo precious >/d/file"])?.success()?;
    let change = "--secret-rm old --secret-add new --mount-rm /d --mount-add src=dta,dst=/d db";

    fail_update(lab, change)?;
    has(&shoal(lab, "secret rm old")?.failure(4)?, &["db"])?;
    ensure!(shoal(lab, "secret prune")?.success()?.is_empty());

    notes(lab, "service update --args idle --update-monitor 1s db")?;
    has(&notes(lab, "secret rm old")?, &["keep the content of secret old for a rollback of db"])?;
    ensure!(!shoal(lab, "volume prune -af")?.success()?.contains("data"));
    eventually("only a rollback needs the volume", SETTLE_TIMEOUT, || {
        has(&shoal(lab, "volume rm data")?.failure(4)?, &["'shoal volume abandon db.1 data'"])
    })?;
    has(&shoal(lab, "service rollback db")?.failure(2)?, &["service update --label-add x-shoal-gives-up=dta db"])?;
    notes(lab, "service update --label-add x-shoal-gives-up=dta db")?;
    notes(lab, "service rollback db")?;
    let found = shoal(lab, "exec db cat /d/file /run/secrets/old")?.success()?;
    ensure!(found == "precious\nold", "{found}");
    Ok(())
}

fn a_task_of_a_removed_service_keeps_its_rights_until_it_has_ended(lab: &Lab) -> anyhow::Result<()> {
    const SAVER: &str = "trap 'sleep 2; wget -q -O- http://db/cgi-bin/sicken; exit' TERM; sleep 1d & wait";
    lab.import(IMAGE)?;
    notes(lab, "network create -d overlay --policy enforce back")?;
    let create = |name, host| format!("{CREATE} --name {name} --network back --constraint node.hostname=={host}");
    notes(lab, &format!("{} --allow-from saver:80 {IMAGE} serve", create("db", "m1")))?;
    lab.shoal("m1", create("saver", "w1").split(' ').chain([IMAGE, "sh", "-c", SAVER]))?.success()?;
    notes(lab, "exec db test -e /tmp/well")?;
    notes(lab, "service rm saver")?;
    eventually("its last request arrives", SETTLE_TIMEOUT, || notes(lab, "exec db test ! -e /tmp/well")).map(drop)
}

/// The migration fails on the schema of a later release.
const MIGRATED: &str = r#"
services:
  migrate:
    image: "127.0.0.1:1/box:1"
    command: [sh, -c, 'test "$$(cat /data/schema || echo 0)" -le ${RELEASE} && echo ${RELEASE} >/data/schema']
    volumes: ["schema:/data"]
    deploy: {mode: replicated-job, restart_policy: {condition: none}}
  web:
    image: "127.0.0.1:1/box:1"
    command: [idle]
    environment: {RELEASE: "${RELEASE}"}
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
volumes:
  schema: {}
"#;

fn a_rollback_does_not_run_a_completed_job_again(lab: &Lab) -> anyhow::Result<()> {
    lab.import(IMAGE)?;
    let file = lab.dir("m1")?.join("stack.yml");
    fs::write(&file, MIGRATED)?;
    for release in [1, 2] {
        let deploy = format!("RELEASE={release} {} stack deploy -c {} shop", built()?.display(), file.display());
        lab.exec("m1", ["sh", "-c", &deploy])?.success()?;
    }
    let runs = || shoal(lab, "service ps -q shop_migrate")?.success();
    let before = runs()?;
    has(&notes(lab, "stack rollback shop")?, &["shop_migrate: the job had completed with this version"])?;
    ensure!(runs()? == before && serving(lab, "shop_web")?.len() == 1);
    ensure!(lab.shoal("m1", ["exec", "shop_web", "sh", "-c", "echo $RELEASE"])?.success()? == "1\n");
    has(&shoal(lab, "stack services shop")?.success()?, &["(1/1 completed)"])
}
