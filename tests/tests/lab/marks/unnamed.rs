//! What is written to an image's `VOLUME` outside of `up`. The judges are the files on the hosts' disks.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};

use super::{SETTLE_TIMEOUT, import, sh};

const PAIR: Shape = Shape { managers: 1, workers: 1 };

/// Waits until the files of this name on the host's disk have these lines, in sorted order.
fn has_on_disk(lab: &Lab, host: &str, file: &str, lines: &str) -> anyhow::Result<()> {
    let line = format!("find '{}' -name {file} -type f -exec cat {{}} + | sort", lab.data(host)?.display());
    eventually(&format!("{host} has {lines:?}"), SETTLE_TIMEOUT, || {
        let found = sh(lab, host, &line)?;
        ensure!(found == lines, "{found}");
        Ok(())
    })
}

#[test]
fn the_volume_of_a_standalone_container_goes_only_on_request() -> anyhow::Result<()> {
    in_lab(PAIR, |lab| {
        lab.hosts().try_for_each(|host| import(lab, host).map(drop))?;
        // With --node, the client does not know the image.
        for (host, flag) in [("m1", ""), ("w1", "--node w1")] {
            let run = |name: &str, more: &str| {
                sh(
                    lab,
                    "m1",
                    &format!("shoal run {flag} {more} --name {name} declares sh -c 'echo {name} >/d/written'"),
                )
            };
            run("auto", "--rm")?;
            ["asked", "removed", "pruned"].into_iter().try_for_each(|name| run(name, "").map(drop))?;
            sh(lab, host, "shoal rm -v asked && shoal rm removed && shoal container prune -f")?;
            has_on_disk(lab, host, "written", "pruned\nremoved\n")?;
            sh(lab, host, "shoal volume prune -f")?;
            has_on_disk(lab, host, "written", "")?;
            run("left", "")?;
        }
        let refused = lab.shoal("w1", ["leave"])?.failure(4)?;
        ensure!(refused.contains("except for volumes: left;"), "{refused}");
        sh(lab, "w1", "shoal cp left:/d/written - >/dev/null && shoal leave --force")?;
        has_on_disk(lab, "w1", "written", "left\n")
    })
}

/// Each program adds a line to a file at its start. The name of the file says what kind of program it is.
fn stack(image: &str, release: u32, keys_of_site: &str) -> String {
    let service = |name: &str, file: &str, replicas: u32, keys: &str| {
        format!(
            "  {name}: {{image: {image}, command: [sh, -c, 'echo {release} >>/d/{file}; exec sleep 1d'], stop_grace_period: 0s, \
             deploy: {{replicas: {replicas}, update_config: {{monitor: 0s}}}}, {keys}}}\n"
        )
    };
    let all = [
        service("db", "PG_VERSION", 2, ""),
        service("cache", "dump.rdb", 1, ""),
        service("web", "pid", 2, ""),
        service("site", "code", 1, keys_of_site),
    ];
    format!("services:\n{}", all.concat())
}

#[test]
fn stack_deploy_keeps_databases_lets_caches_and_replicas_move_and_asks_about_code() -> anyhow::Result<()> {
    in_lab(PAIR, |lab| {
        let m1 = |line: &str| sh(lab, "m1", line);
        for host in lab.hosts() {
            import(lab, host)?;
            sh(lab, host, "shoal image import -c 'VOLUME /d' -c 'ENV NEW=1' box.tar newer")?;
        }
        let deploy = |file: String| {
            std::fs::write(lab.dir("m1")?.join("stack.yaml"), file)?;
            m1("shoal stack deploy -c stack.yaml --prune --resolve-image never shop")
        };
        let reads = |task: &str, file: &str, lines: &str| {
            eventually(&format!("{task} has {lines:?}"), SETTLE_TIMEOUT, || {
                let found = m1(&format!("shoal exec {task} cat /d/{file}"))?;
                ensure!(found == lines, "{found}");
                Ok(())
            })
        };
        m1("shoal node update --availability pause m1")?;
        deploy(stack("declares", 1, ""))?;
        deploy(stack("declares", 2, ""))?;
        reads("shop_site.1", "code", "1\n2\n")?;

        let Err(refusal) = deploy(stack("newer", 3, "")) else { anyhow::bail!("the site runs its old code") };
        let remedy = "x-shoal-disposable: [/d]";
        ensure!(format!("{refusal:#}").contains(remedy), "{refusal:#}");
        deploy(stack("newer", 3, remedy))?;
        reads("shop_site.1", "code", "3\n")?;
        reads("shop_db.2", "PG_VERSION", "1\n2\n3\n")?;
        reads("shop_cache.1", "dump.rdb", "1\n2\n3\n")?;
        reads("shop_web.2", "pid", "3\n")?;

        m1("shoal service create --name ci --update-monitor 0s --stop-grace-period 0s --no-resolve-image declares \
            sh -c 'echo job >>/d/jobs; exec sleep 1d'")?;
        eventually("it is claimed", SETTLE_TIMEOUT, || m1("shoal volume claims | grep ci.1"))?;
        let update = "shoal service update --no-resolve-image --image newer";
        m1(&format!(
            "{update} ci 2>&1 | grep -e '--label-add x-shoal-keep=/d' && {update} --label-add x-shoal-keep=/d ci"
        ))?;
        reads("ci.1", "jobs", "job\njob\n")?;

        m1("shoal node update --availability active m1 && shoal node update --availability drain w1")?;
        has_on_disk(lab, "m1", "dump.rdb", "3\n")?;
        has_on_disk(lab, "m1", "pid", "3\n3\n")?;
        has_on_disk(lab, "m1", "PG_VERSION", "")?;
        has_on_disk(lab, "w1", "dump.rdb", "1\n2\n3\n")?;
        // Each slot's last volume is set aside, and a prune finds it.
        eventually("the volumes are set aside", SETTLE_TIMEOUT, || {
            sh(lab, "w1", "shoal volume ls -q | grep -c shop_web | grep -x 2")
        })?;
        has_on_disk(lab, "w1", "pid", "3\n3\n")?;
        sh(lab, "w1", "shoal run --rm -v $(shoal volume ls -q | grep shop_web.1):/d box sh -c 'echo mine >/d/pid'")?;
        sh(lab, "w1", "shoal volume prune -f")?;
        has_on_disk(lab, "w1", "pid", "mine\n")?;
        has_on_disk(lab, "w1", "PG_VERSION", "1\n1\n2\n2\n3\n3\n")?;

        m1("shoal service update --force shop_web")?;
        eventually("both have reported", SETTLE_TIMEOUT, || {
            m1("shoal stack data shop | grep -c shop_web | grep -x 2")
        })?;
        m1("shoal compose -f stack.yaml -p shop down -v")?;
        has_on_disk(lab, "m1", "pid", "")?;
        has_on_disk(lab, "w1", "pid", "mine\n")?;
        sqlite_keeps_its_rows_through_an_update_a_crash_and_a_drain(lab)
    })
}

/// Only m1 is active at first.
fn sqlite_keeps_its_rows_through_an_update_a_crash_and_a_drain(lab: &Lab) -> anyhow::Result<()> {
    const WORK: &str = "until test -e /crash; do sleep 0.1; done; sleep 1; exit 1";
    let m1 = |line: &str| sh(lab, "m1", line);
    m1("mkdir root && tar -xf box.tar -C root && \
        cp -L --parents /usr/bin/sqlite3 $(ldd /usr/bin/sqlite3 | grep -o '/[^ ]*') root && tar -cf sqlite.tar -C root .")?;
    lab.hosts().try_for_each(|host| sh(lab, host, "shoal image import -c 'VOLUME /d' sqlite.tar sqlite").map(drop))?;
    let keys = "environment: [R=$R], stop_grace_period: 0s, deploy: {update_config: {monitor: 0s}}";
    let file = format!("services:\n  db:\n    {{image: sqlite, command: [sh, -c, '{WORK}'], {keys}}}\n");
    std::fs::write(lab.dir("m1")?.join("book.yaml"), file)?;
    let deploy = "shoal stack deploy -c book.yaml --resolve-image never book";
    m1(&format!(
        "R=1 {deploy} && shoal service create --name diary --update-monitor 0s --stop-grace-period 0s --no-resolve-image \
         sqlite sh -c '{WORK}'"
    ))?;
    let tasks = ["book_db.1", "diary.1"];
    let ask = |task: &str, query: &str| m1(&format!("shoal exec {task} /usr/bin/sqlite3 /d/rows.db '{query}'"));
    tasks.iter().try_for_each(|task| ask(task, "create table book(n)").map(drop))?;
    let faults = [
        format!("R=2 {deploy} && shoal service update --env-add R=2 diary"),
        "for it in book_db.1 diary.1; do shoal exec $it touch /crash || exit; done".to_owned(),
        "shoal node update --availability active w1 && shoal node update --availability drain --move-data m1"
            .to_owned(),
    ];
    for (rows, fault) in (1_u32..).zip(faults) {
        tasks.iter().try_for_each(|task| ask(task, "insert into book values (1)").map(drop))?;
        m1(&fault)?;
        for task in tasks {
            eventually(&format!("{task} has its rows after {fault}"), SETTLE_TIMEOUT, || {
                m1(&format!("shoal exec {task} sh -c 'test ! -e /crash -a -e /d/rows.db'"))?;
                let found = ask(task, "select count(*) from book")?;
                ensure!(found == format!("{rows}\n"), "{found}");
                Ok(())
            })?;
        }
    }
    Ok(())
}
