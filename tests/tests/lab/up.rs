//! `shoal up` with Debian's buildah: from a directory to a running stack, and its further releases.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Output, Shape, eventually, image, in_lab};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

const COMPOSE: &str = r#"
services:
  web:
    build: {context: ./app, args: [GREETING]}
    command: [sh, -c, 'echo $$GREETING $$(cat /version) > /www/app; exec serve']
    ports: ["8080:80"]
    volumes: ["./site:/www/site:ro", "./data:/data:ro", /www/site/cache/deep, "./motd:/www/site/motd:ro"]
    stop_grace_period: 1s
    deploy: {update_config: {monitor: 0s}}
  writer:
    image: shop_web
    command: [sh, -c, 'hostname >> /data/rows; exec idle']
    restart: always
    volumes: ["./data:/data", "./motd:/etc/motd"]
    deploy: {update_config: {monitor: 0s}}
  once:
    image: shop_web
    command: "true"
"#;

const DOCKERFILE: &str = "FROM scratch\nADD base.tar /\nARG GREETING\nENV GREETING=$GREETING\nCOPY version /version\n";

struct Project<'a> {
    lab: &'a Lab,
    dir: PathBuf,
}

impl Project<'_> {
    fn write(&self, file: &str, text: &str) -> anyhow::Result<()> {
        let path = self.dir.join(file);
        fs::create_dir_all(path.parent().context("a directory")?)?;
        Ok(fs::write(path, text)?)
    }

    fn sh(&self, line: &str) -> anyhow::Result<Output> {
        let builder = "SHOAL_BUILDER=buildah BUILDAH_ISOLATION=chroot CONTAINERS_STORAGE_CONF=$PWD/../storage.conf";
        self.lab.exec("m1", ["sh", "-c", &format!("cd '{}' && export {builder} && {line}", self.dir.display())])
    }

    /// Returns all that the command has printed.
    fn up(&self) -> anyhow::Result<String> {
        self.sh("shoal up 2>&1")?.success()
    }

    fn serves(&self, path: &str, page: &str) -> anyhow::Result<()> {
        eventually(path, SETTLE_TIMEOUT, || {
            has(&self.sh(&format!("curl -sSf -m 3 172.31.0.11:8080/{path}"))?.success()?, page)
        })
    }
}

fn has(text: &str, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}

#[test]
fn a_directory_is_built_sent_and_deployed_and_only_its_changes_follow() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let (home, project) = (lab.dir("m1")?, Project { lab, dir: lab.dir("m1")?.join("Shop") });
        let (root, run) = (home.join("buildah"), home.join("buildah-run"));
        fs::write(
            home.join("storage.conf"),
            format!("[storage]\ndriver = 'vfs'\ngraphroot = {root:?}\nrunroot = {run:?}\n"),
        )?;
        for (file, text) in [
            ("compose.yaml", COMPOSE),
            (".env", "GREETING=hello"),
            ("app/Dockerfile", DOCKERFILE),
            ("app/version", "one"),
            ("site/page", "first"),
            ("motd", "welcome"),
        ] {
            project.write(file, text)?;
        }
        image::write(&project.dir.join("app/base.tar"))?;
        the_first_release(&project).context("the first release")?;
        new_files_update_only_their_service(&project).context("files")?;
        a_release_sends_one_layer_and_a_failed_build_nothing(&project).context("releases")?;
        project.sh("shoal stack rm shop")?.success()?;
        ensure!(!project.sh("shoal image ls")?.success()?.contains("(uploaded)"));
        Ok(())
    })
}

fn the_first_release(project: &Project<'_>) -> anyhow::Result<()> {
    let planned = project.sh("shoal up --dry-run")?;
    ensure!(planned.stdout.contains("service shop_web created") && !planned.stderr.contains("STEP"), "{planned}");
    planned.failure(2)?;
    let said = project.up()?;
    for part in
        ["./data becomes the volume shop_dir-data", "./motd is sent", "stack shop is up\n  shop_web: port 8080/tcp at "]
    {
        has(&said, part)?;
    }
    project.serves("app", "hello one")?;
    project.serves("site/page", "first")?;
    project.serves("site/motd", "welcome")?;
    // The two services have the same volume, and so the same host.
    eventually("web reads what the writer has written", SETTLE_TIMEOUT, || {
        has(&project.sh("shoal exec shop_web.1 cat /data/rows")?.success()?, "shop_writer")
    })?;
    has(&project.sh("shoal exec shop_writer.1 cat /etc/motd")?.success()?, "welcome")?;
    has(&project.sh("! shoal exec shop_web.1 touch /www/site/new 2>&1")?.success()?, "Read-only")?;

    // A volume stays one, whatever this machine has there later.
    project.write("data/stray", "")?;
    has(&project.sh("shoal up")?.failure(2)?, "./data/stray cannot arrive")?;
    project.sh("mv data/stray data/.keep")?.success()?;
    let tasks = project.sh("shoal stack ps -q shop")?.success()?;
    let said = project.sh("touch app/version site/page; cd site; shoal up 2>&1")?.success()?;
    ensure!(!said.contains("changed") && !said.contains("sent shop_web") && !said.contains("sent ./"), "{said}");
    has(&said, "no service is new or different")?;
    ensure!(project.sh("shoal stack ps -q shop")?.success()? == tasks);
    project.sh("shoal image rm shop_web")?.success()?;
    project.sh("shoal up --dry-run")?.success().map(drop)
}

fn new_files_update_only_their_service(project: &Project<'_>) -> anyhow::Result<()> {
    let time = || project.sh("shoal exec shop_web.1 stat -c %Y /www/site/page")?.success();
    let first: u64 = time()?.trim().parse()?;
    project.write("site/page", "again")?;
    let said = project.up()?;
    ensure!(said.contains("service shop_web changed") && !said.contains("shop_writer changed"), "{said}");
    project.serves("site/page", "again")?;
    ensure!(first > 0 && time()?.trim().parse::<u64>()? > first);
    // No cleanup of a host takes the files from under a container.
    project.sh("shoal image ls --all-nodes -q | xargs -n 1 shoal image rm --all-nodes; true")?.success()?;
    project.serves("site/page", "again")?;
    project.sh("shoal stack rollback shop")?.success()?;
    project.serves("site/page", "first")
}

fn a_release_sends_one_layer_and_a_failed_build_nothing(project: &Project<'_>) -> anyhow::Result<()> {
    project.write("app/version", "two")?;
    has(&project.up()?, "sent shop_web: 1 of 2 layers")?;
    project.serves("app", "hello two")?;

    let state = || project.sh("shoal audit --format '{{.Action}} {{.Target}}' | grep -v Exec")?.success();
    let before = state()?;
    project.write("site/page", "third")?;
    project.write("app/Dockerfile", &format!("{DOCKERFILE}COPY missing /\n"))?;
    has(&project.sh("shoal up")?.failure(1)?, "buildah cannot build shop_web")?;
    project.write(
        "compose.yaml",
        &COMPOSE.replace("./site:/www/site:ro", "./site:/www/site").replace("./motd:/etc/motd", "./gone.conf:/gone:ro"),
    )?;
    project.write("site/rows.sqlite", "SQLite format 3\0")?;
    project.sh("echo '  odd: {image: shop_web, working_dir: here}' >>compose.yaml")?.success()?;
    let refusal = project.sh("shoal up")?.failure(2)?;
    ["./site is a writable directory", "./gone.conf does not exist", "here"]
        .iter()
        .try_for_each(|it| has(&refusal, it))?;
    ensure!(state()? == before);
    Ok(())
}

/// The words in capitals are replaced.
const SHARING: &str = r#"
x-usual: &usual {image: page, stop_grace_period: 1s, command: idle}
services:
  DATABASE:
    <<: *usual
    command: [sh, -c, 'while :; do hostname >> /d/writers; sleep 0.1; done']
    volumes: ["~/tables:/d"]
    ports: ["8080:80"]
    deploy: {placement: {constraints: [PLACE]}}
  app:
    <<: *usual
    user: "1000"
    command: [sh, -c, 'touch /d/$$(hostname) && exec idle']
    hostname: "app{{.Task.Slot}}"
    volumes: ["./data/uploads:/d"]
    deploy: {replicas: 2}
  all: {<<: *usual, volumes: ["./data:/all"], deploy: {placement: {constraints: [node.hostname == m1]}}}
  copy: {<<: *usual, volumes: ["~/tables:/a:ro", "./data:/b:ro"], profiles: [copy]}
  audit: {<<: *usual, volumes: ["ledger:/l", "journal:/j"], profiles: [audit]}
volumes: {ledger: {external: true}, journal: {external: true}}
"#;

#[test]
fn one_directory_stays_one_for_replicas_readers_checkouts_and_a_renamed_service() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let home = lab.dir("m1")?;
        let up = |checkout: &str, database: &str, place: &str, flags: &str| {
            let project = Project { lab, dir: home.join(checkout) };
            let file = SHARING.replace("DATABASE", database).replace("PLACE", place);
            project.write("compose.yaml", &file)?;
            project.sh(&format!("HOME='{}' shoal up --resolve-image never {flags}", home.display()))
        };
        let sees = |task: &str, line: &str, expected: &str| {
            eventually(line, SETTLE_TIMEOUT, || {
                let seen = lab.shoal("m1", ["exec", task, "sh", "-c", line])?.success()?;
                ensure!(Vec::from_iter(seen.split_whitespace()).join(" ") == expected, "{seen}");
                Ok(())
            })
        };
        up("shop", "db", "node.hostname == w1", "")?.success()?;
        sees("shop_all.1", "ls /all/uploads", "app1 app2")?;
        has(
            &up("shop", "db", "", "--profile audit")?.failure(2)?,
            "'shoal volume create journal', 'shoal volume create ledger'",
        )?;
        has(&up("shop", "db", "", "--profile copy")?.failure(2)?, "'shoal volume move shop_dir-home-tables --to m1'")?;

        has(&up("src/shop", "pg", "", "")?.failure(4)?, "in use by service shop_db")?;
        has(&up("src/shop", "pg", "", "--prune 2>&1")?.success()?, "takes over volume shop_dir-home-tables")?;
        sees("shop_pg.1", "uniq /d/writers | wc -l", "2")?;

        lab.shoal("m1", ["volume", "move", "shop_dir-home-tables", "--to", "m1"])?.success()?;
        let said = up("shop", "pg", "", "--profile copy")?.success()?;
        ensure!(!said.contains("changed"), "{said}");
        sees("shop_copy.1", "ls /a; ls /b/uploads", "writers app1 app2")
    })
}

#[test]
fn a_service_with_the_defaults_of_0_2_gets_the_present_ones_without_a_new_task() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        let project = Project { lab, dir: lab.dir("m1")?.join("shop") };
        let keys = "image: page, command: idle, healthcheck: {disable: true}, deploy: {replicas: 1}";
        project.write("compose.yaml", &format!("services: {{worker: {{{keys}}}}}"))?;
        let up = |flags: &str| project.sh(&format!("shoal up --resolve-image never {flags}"));
        let tasks = || project.sh("shoal stack ps -q shop")?.success();
        up("")?.success()?;
        let as_of_0_2 = "--label-rm shoal.resolve-self --label-add shoal.defaults=0.2 --restart-condition any";
        project.sh(&format!("shoal service update --detach {as_of_0_2} shop_worker"))?.success()?;
        let before = tasks()?;

        let planned = up("--dry-run")?;
        has(&planned.stdout, "restart.condition")?;
        planned.failure(2)?;
        up("")?.success()?;
        ensure!(tasks()? == before);
        up("--dry-run")?.success().map(drop)
    })
}
