//! PostgreSQL, in an image that declares its data directory as the official one does, keeps its rows however a Compose file
//! mounts that directory.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Shape, Storage, built, eventually, in_lab};
use std::{fs, path::Path};

use super::{SETTLE_TIMEOUT, SHAPE, destroy, sh};
use crate::lab::api_cluster;

/// The services, each with its port and its mounts.
const DATABASES: [(&str, u16, &str); 3] = [
    ("bare", 5001, ""),
    ("above", 5002, "'rows:/var/lib/postgresql'"),
    ("relative", 5003, "'./pg:/var/lib/postgresql/data'"),
];

const CLIENT: &str = "import sys, psycopg2
db = psycopg2.connect(host='127.0.0.1', port=sys.argv[1], user='postgres', password='p', connect_timeout=3)
rows = db.cursor()
rows.execute(sys.argv[2])
db.commit()
print(rows.fetchone()[0])";

const FILL: &str = "create table book as select generate_series(1, 1000); select count(*) from book";
const COUNT: &str = "select count(*) from book";

const FOR_DOCKER: &str = "
version: '3.9'
x-usual: &usual
  image: postgres:17
  environment: [POSTGRES_PASSWORD=p, R=$R]
services:
  bare: {<<: *usual, ports: ['${BARE:-5006}:5432']}
  named: {<<: *usual, ports: ['${NAMED:-5007}:5432'], volumes: ['rows:/var/lib/postgresql/data']}
volumes: {rows: {name: rows-of-all}}
";

/// Also writes the client.
fn upload_image(lab: &Lab, program: &Path) -> anyhow::Result<()> {
    let home = lab.dir("m1")?;
    let (root, run) = (home.join("buildah"), home.join("buildah-run"));
    fs::write(
        home.join("storage.conf"),
        format!("[storage]\ndriver = 'vfs'\ngraphroot = {root:?}\nrunroot = {run:?}\n"),
    )?;
    fs::write(home.join("client.py"), CLIENT)?;
    let images = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/tutorial-images.sh");
    let builder = "SHOAL_BUILDER=buildah BUILDAH_ISOLATION=chroot CONTAINERS_STORAGE_CONF=$PWD/storage.conf";
    sh(lab, "m1", &format!("export {builder}; {images} && '{}' image upload postgres:17", program.display())).map(drop)
}

struct Shop<'a> {
    lab: &'a Lab,
    databases: &'a [(&'a str, u16, &'a str)],
    storage: Storage<'a>,
}

impl<'a> Shop<'a> {
    /// Deploys on w1 with the lab's own program, and writes the rows.
    fn open(lab: &'a Lab, databases: &'a [(&'a str, u16, &'a str)], program: &Path) -> anyhow::Result<Self> {
        let (shop, home) = (Self { lab, databases, storage: Storage::new(lab, false)? }, lab.dir("m1")?);
        fs::write(home.join("keys"), Storage::VARIABLES)?;
        let shoal = program.display();
        let set = |availability: &str| {
            let line =
                format!("for it in m1 w2; do '{shoal}' node update --availability {availability} $it || exit; done");
            sh(lab, "m1", &line)
        };
        upload_image(lab, program)?;
        set("pause")?;
        shop.up(program, 1, "")?;
        shop.ask(FILL)?;
        set("active")?;
        Ok(shop)
    }

    fn up(&self, program: &Path, release: u32, keys: &str) -> anyhow::Result<()> {
        let service = |(name, port, mounts): &(&str, u16, &str)| {
            format!(
                "  {name}: {{image: 'postgres:17', environment: [POSTGRES_PASSWORD=p, R={release}], ports: ['{port}:5432'], \
                 volumes: [{mounts}], restart: always, \
                 deploy: {{update_config: {{monitor: 0s}}}}, {keys}}}\n"
            )
        };
        let file = format!("services:\n{}volumes: {{rows: }}\n", String::from_iter(self.databases.iter().map(service)));
        fs::write(self.lab.dir("m1")?.join("compose.yaml"), file)?;
        sh(self.lab, "m1", &format!("'{}' up -p shop", program.display())).map(drop)
    }

    /// A database that has started empty answers too, and then lacks the table.
    fn ask(&self, query: &str) -> anyhow::Result<()> {
        self.ask_each(self.databases, query)
    }

    fn ask_each(&self, databases: &[(&str, u16, &str)], query: &str) -> anyhow::Result<()> {
        for (name, port, _) in databases {
            let line = format!("/usr/bin/python3 client.py {port}");
            eventually(name, SETTLE_TIMEOUT, || sh(self.lab, "m1", &format!("{line} 'select 1'")))?;
            let count = sh(self.lab, "m1", &format!("{line} '{query}'")).context(name.to_string())?;
            ensure!(count == "1000\n", "{name} has {count} rows");
        }
        Ok(())
    }

    fn outlives_an_update_and_a_crash_under_swarms_commands(&self) -> anyhow::Result<()> {
        let (databases, sh) = ([("old_db", 5004, ""), ("own", 5005, "")], |line: &str| sh(self.lab, "m1", line));
        let keys = "image: 'postgres:17', environment: [POSTGRES_PASSWORD=p, 'R=$R'], ports: ['5004:5432']";
        let file = format!("services: {{db: {{{keys}, deploy: {{update_config: {{monitor: 0s}}}}}}}}");
        fs::write(self.lab.dir("m1")?.join("stack.yaml"), file)?;
        sh("R=1 shoal stack deploy -c stack.yaml old")?;
        sh("shoal service create --name own -p 5005:5432 -e POSTGRES_PASSWORD=p --update-monitor 0s postgres:17")?;
        self.ask_each(&databases, FILL)?;
        sh("R=2 shoal stack deploy -c stack.yaml old && shoal service update --env-add R=2 own")?;
        self.ask_each(&databases, COUNT).context("after an update")?;
        sh("for it in old_db own; do shoal exec $it.1 sh -c 'kill -QUIT 1'; done; true")?;
        self.ask_each(&databases, COUNT).context("after a crash")
    }

    fn outlives_an_update_a_crash_and_a_second_stack_under_docker(&self) -> anyhow::Result<()> {
        let (databases, docker) = ([("moby_bare", 5006, ""), ("moby_named", 5007, "")], api_cluster::debians_docker()?);
        fs::write(self.lab.dir("m1")?.join("docker.yaml"), FOR_DOCKER)?;
        let deploy = |variables: &str, stack: &str| {
            let line = format!("{variables} '{docker}' stack deploy --resolve-image never -c docker.yaml {stack}");
            api_cluster::sh(self.lab, &line)
        };
        deploy("R=1", "moby")?.success()?;
        self.ask_each(&databases, FILL)?;
        deploy("R=2", "moby")?.success()?;
        let each = "for it in moby_bare moby_named; do";
        eventually("the new tasks run", SETTLE_TIMEOUT, || {
            sh(self.lab, "m1", &format!("{each} shoal exec $it.1 sh -c 'test $R = 2' || exit; done"))
        })?;
        self.ask_each(&databases, COUNT).context("after an update")?;
        let said = deploy("R=2 BARE=5008 NAMED=5009", "copy")?.failure(1)?;
        ensure!(said.contains("would write to") && said.contains("moby_named"), "{said}");
        sh(self.lab, "m1", &format!("{each} shoal exec $it.1 sh -c 'kill -QUIT 1'; done; true"))?;
        self.ask_each(&databases, COUNT).context("after a crash")
    }

    /// The pipeline always passes `--prune`.
    fn outlives_the_pipeline_of(&self, client: &Path) -> anyhow::Result<()> {
        let home = self.lab.dir("m1")?;
        for (stack, port, command, flag) in
            [("piped", 5011, "up --prune -p piped", "-f"), ("pushed", 5013, "stack deploy --prune pushed", "-c")]
        {
            let databases = [("bare", port, ""), ("named", port + 1, "")];
            fs::write(home.join("prod.yaml"), format!("volumes: {{rows: {{name: {stack}-prod}}}}\n"))?;
            let deploy = |suffix: &str, release: u32, files: &[&str]| {
                let service = |name: &str, port: u16, mounts: &str| {
                    format!(
                        "  {name}{suffix}: {{image: 'postgres:17', environment: [POSTGRES_PASSWORD=p, R={release}], \
                         ports: ['{port}:5432'], volumes: [{mounts}], deploy: {{update_config: {{monitor: 0s}}}}}}\n"
                    )
                };
                let all = [service("bare", port, ""), service("named", port + 1, "'rows:/var/lib/postgresql/data'")];
                fs::write(home.join("base.yaml"), format!("services:\n{}volumes: {{rows: }}\n", all.concat()))?;
                let files = String::from_iter(files.iter().map(|file| format!(" {flag} {file}")));
                sh(self.lab, "m1", &format!("'{}' {command}{files}", client.display()))
            };
            let both = ["base.yaml", "prod.yaml"];
            deploy("", 1, &both)?;
            self.ask_each(&databases, FILL)?;
            for (suffix, after) in [("", "an update"), ("2", "a rename")] {
                deploy(suffix, 2, &both)?;
                self.ask_each(&databases, COUNT).with_context(|| format!("{stack} after {after}"))?;
            }
            let Err(refusal) = deploy("2", 2, &both[..1]) else { anyhow::bail!("{stack} has got another volume") };
            ensure!(format!("{refusal:#}").contains(&format!("{stack}-prod")), "{refusal:#}");
            self.ask_each(&databases, COUNT).with_context(|| format!("{stack} after a forgotten file"))?;
        }
        Ok(())
    }

    fn outlives_a_release_a_reboot_and_its_host(&self) -> anyhow::Result<()> {
        let (lab, new) = (self.lab, built()?);
        let has_rows = |after: &'static str| self.ask(COUNT).context(after);
        let shoal = |line: &str| sh(lab, "m1", &format!("'{}' {line}", new.display()));
        shoal(&format!("snapshot setup {} --env-file keys", self.storage.url()))?;
        self.up(&new, 2, "x-shoal-snapshots: {every: 1h}")?;
        has_rows("after a release")?;
        lab.lab(["power-off", "w1"])?.success()?;
        lab.lab(["start".as_ref(), "--daemon".as_ref(), new.as_os_str(), "w1".as_ref()])?.success()?;
        has_rows("after a reboot")?;
        self.databases.iter().try_for_each(|(name, ..)| shoal(&format!("snapshot create shop_{name}")).map(drop))?;
        destroy(lab, "w1")?;
        eventually("the host is down", SETTLE_TIMEOUT, || shoal("node ls | grep Down"))?;
        self.databases.iter().try_for_each(|(name, ..)| shoal(&format!("snapshot restore shop_{name}")).map(drop))?;
        has_rows("after a restore")
    }
}

#[test]
fn a_database_keeps_its_rows_with_no_volume_with_one_too_high_and_with_a_relative_path() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| Shop::open(lab, &DATABASES, &built()?)?.outlives_a_release_a_reboot_and_its_host())
}

/// `importer` takes longer for its first start than its health check allows.
const STACK: &str = "
x-usual: &usual
  image: postgres:17
  environment: [POSTGRES_PASSWORD=p, R=$R]
  deploy: {update_config: {monitor: 2s, order: start-first}}
services:
  bare: {<<: *usual, ports: ['5001:5432']}
  named: {<<: *usual, ports: ['5002:5432'], volumes: ['rows:/var/lib/postgresql/data']}
  importer:
    image: postgres:17
    command: [sh, -c, 'cd $$PGDATA; test -e PG_VERSION || { echo 15 >PG_VERSION; busybox sleep 9; echo all >rows; }; : >/tmp/ok; busybox sleep 1d']
    healthcheck: {test: [CMD, test, -e, /tmp/ok], interval: 2s, retries: 2}
    volumes: ['imported:/var/lib/postgresql/data']
volumes: {rows: , imported: }
";

#[test]
fn stack_deploy_loses_no_acknowledged_row_and_cuts_off_no_import() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let sh = |line: &str| sh(lab, "m1", line);
        let ask = |port: u16, query: &str| {
            eventually(query, SETTLE_TIMEOUT, || sh(&format!("/usr/bin/python3 client.py {port} '{query}'")))
        };
        upload_image(lab, &built()?)?;
        fs::write(lab.dir("m1")?.join("stack.yaml"), STACK)?;
        sh("R=1 shoal stack deploy -c stack.yaml shop")?;
        ensure!(sh("shoal exec shop_importer.1 cat /var/lib/postgresql/data/rows")? == "all\n");
        for port in [5001, 5002] {
            ask(port, "create table book(n int); select 1")?;
        }
        sh("for port in 5001 5002; do
                until test -e done; do /usr/bin/python3 client.py $port 'insert into book values (1) returning n' 2>/dev/null; done >$port &
            done
            until test -s 5001 -a -s 5002; do sleep 0.1; done
            R=2 shoal stack deploy -c stack.yaml shop; status=$?; touch done; wait; exit $status")?;
        // A second writer shows only when the database reads its files again.
        sh("shoal service update --force --update-order stop-first shop_named")?;
        for port in [5001, 5002] {
            let acknowledged = fs::read_to_string(lab.dir("m1")?.join(port.to_string()))?.lines().count();
            let stored: usize = ask(port, COUNT)?.trim().parse()?;
            ensure!(stored >= acknowledged, "port {port} has {stored} of {acknowledged} rows");
        }
        Ok(())
    })
}

#[test]
fn a_database_without_a_volume_keeps_its_rows_under_stack_deploy_service_create_and_docker() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        api_cluster::serve(lab)?;
        let shop = Shop::open(lab, &DATABASES[..1], &built()?)?;
        shop.outlives_an_update_and_a_crash_under_swarms_commands()?;
        shop.outlives_an_update_a_crash_and_a_second_stack_under_docker()
    })
}

#[test]
#[ignore = "needs the program of the last release: tests/scripts/upgrade.sh"]
fn a_database_without_a_volume_that_the_last_release_has_deployed_keeps_its_rows() -> anyhow::Result<()> {
    let old = std::env::var_os("SHOAL_TEST_RELEASE").context("SHOAL_TEST_RELEASE names the program")?;
    let (lab, new) = (Lab::up_of(old.as_ref(), SHAPE)?, built()?);
    let upgraded = || {
        let shop = Shop::open(&lab, &DATABASES[..1], old.as_ref())?;
        for host in ["m1", "w1", "w2"] {
            lab.lab(["stop", host])?.success()?;
            lab.lab(["start".as_ref(), "--daemon".as_ref(), new.as_os_str(), host.as_ref()])?.success()?;
            if host == "w1" {
                // w2 still holds the level back.
                eventually("a replacement", SETTLE_TIMEOUT, || {
                    sh(&lab, "m1", &format!("'{}' service update --force shop_bare", new.display()))
                })?;
                shop.ask(COUNT).context("during the upgrade")?;
            }
        }
        shop.outlives_a_release_a_reboot_and_its_host()?;
        shop.outlives_the_pipeline_of(old.as_ref())
    };
    upgraded().inspect_err(|_| lab.print_logs())?;
    lab.down()
}
