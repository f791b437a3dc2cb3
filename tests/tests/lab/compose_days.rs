//! A project after its first day: edited files, writes of tasks, and connections that break. The judges are files and processes.

use anyhow::ensure;
use shoal_tests::{Lab, Output, Shape, built, eventually, in_lab};
use std::{fs, path::PathBuf, time::Duration};

const USUAL: &str = "x-usual: &usual {image: page, pull_policy: never, stop_grace_period: 1s, command: idle, \
                     deploy: {update_config: {monitor: 0s}, placement: {constraints: [node.role==worker]}}}";
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Project<'l> {
    lab: &'l Lab,
    dir: PathBuf,
}

impl<'l> Project<'l> {
    pub(super) fn new(lab: &'l Lab, file: &str) -> anyhow::Result<Self> {
        lab.import("page")?;
        let dir = lab.dir("m1")?.join("shop");
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("compose.yaml"), format!("{USUAL}{file}"))?;
        Ok(Self { lab, dir })
    }

    pub(super) fn run(&self, line: &str) -> anyhow::Result<Output> {
        // The lab of an earlier release has no program called `shoal`.
        let programs = built()?.with_file_name("");
        self.lab.exec(
            "m1",
            ["sh", "-ec", &format!("PATH=$PATH:'{}'; cd '{}'; {line}", programs.display(), self.dir.display())],
        )
    }

    pub(super) fn says(&self, line: &str, expected: &str) -> anyhow::Result<()> {
        let said = Vec::from_iter(self.run(line)?.success()?.split_whitespace().map(str::to_owned)).join(" ");
        ensure!(said == expected, "{line}: {said}");
        Ok(())
    }

    /// Adds a line to the keys of a service that is written as a block.
    pub(super) fn add(&self, service: &str, line: &str) -> anyhow::Result<()> {
        self.edit(&format!("  {service}:\n"), &format!("  {service}:\n    {line}\n"))
    }

    pub(super) fn edit(&self, old: &str, new: &str) -> anyhow::Result<()> {
        let path = self.dir.join("compose.yaml");
        let text = fs::read_to_string(&path)?;
        ensure!(text.contains(old), "{old} is not in {text}");
        Ok(fs::write(path, text.replace(old, new))?)
    }

    fn worker_ends(&self, command: &str, timeout: Duration) -> anyhow::Result<()> {
        eventually(&format!("{command} ends"), timeout, || self.lab.exec("w1", ["pgrep", "-f", command])?.failure(1))?;
        Ok(())
    }
}

const FILES: &str = r#"
services:
  web:
    <<: *usual
    user: "1000:1000"
    command: [sh, -c, 'test -e /code/broken || exec idle; sleep 1; exit 7']
    deploy: {update_config: {monitor: "${MONITOR:-0s}"}, placement: {constraints: [node.role==worker]}}
    environment: {MODE: "${MODE:-live}"}
    volumes: ["./app:/code", "./${CONF:-live}.conf:/conf:ro", "/run/none/logs:/logs:ro"]
    secrets: [key, word]
  front: {<<: *usual, volumes: ["./app/static:/static:ro", "slots:/slot"]}
volumes: {slots: {name: "shop_slot-{{.Task.Slot}}"}}
secrets: {key: {file: key.txt}, word: {environment: WORD}}
"#;

#[test]
fn edits_reach_a_writable_directory_and_no_write_of_a_task_is_lost() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let project = Project::new(lab, FILES)?;
        let edit = |text: &str, files: &str| format!("for file in {files}; do echo {text} >$file; done");
        let (web, all) = ("shoal compose exec -T web", "app/code app/both app/static/css live.conf key.txt");
        project.run(&format!("mkdir -p app/static; {}; WORD=w shoal up", edit("1", all)))?.success()?;
        project.says(&format!("{web} sh -c 'cd /code; {}; cat code'", edit("task", "both own static/made")), "1")?;
        project.says("shoal compose exec -T front cat /static/css /static/made", "1 task")?;

        let read = format!("{web} sh -c 'cd /code; cat code both own /conf /run/secrets/key; echo $MODE'");
        let said = project.run(&format!("cp -r . ../second; {}; WORD=w shoal up", edit("2", all)))?.failure(2)?;
        ensure!(said.contains(r#"a task has written "/code/both""#), "{said}");
        project.says(&read, "1 task task 1 1 live")?;
        project.add("web", said.rsplit('\'').nth(1).unwrap_or_default())?;
        project.run("WORD=w shoal up")?.success()?;
        project.says(&read, "2 task task 2 2 live")?;

        // A restart keeps the container, and takes nothing from a checkout that still has the old secret.
        let (front, ids) = ("shoal compose exec -T front", "shoal compose ps -q; shoal stack history shop | wc -l");
        let before =
            project.run(&format!("{front} sh -c 'echo kept >/outside; touch /dev/shm/process'; {ids}"))?.success()?;
        let said = project.run("cd ../second; MODE=debug shoal compose -p shop restart -t 1 2>&1")?.success()?;
        ensure!(said.contains("'shoal up' sends edits"), "{said}");
        project.says(&format!("{front} sh -c 'cat /outside; ls /dev/shm'"), "kept")?;
        project.says(&read, "2 task task 2 2 live")?;
        ensure!(project.run(ids)?.success()? == before);
        project.run("shoal audit | grep RestartTask | grep shop_front.1")?.success()?;
        project.says(
            &format!("echo 3 >app/code; WORD=w shoal compose run -T web cat /code/code </dev/null; {read}"),
            "2 2 task task 2 2 live",
        )?;

        // Without a monitor time, a task has proven itself as soon as it runs.
        let said = project.run("touch app/broken; ! MONITOR=1m WORD=bad shoal up 2>&1")?.success()?;
        ensure!(said.contains("code 7"), "{said}");
        project.says(&read, "2 task task 2 2 live")?;
        project.says("rm app/broken; WORD=w shoal compose run -T web cat /run/secrets/word </dev/null", "w")?;
        let said = project.run("shoal down -v")?.success()?;
        ensure!(said.contains("volume shop_slot-1 removed") && !said.contains("copy"), "{said}");
        // The program has run on this machine too.
        project
            .run("cd app; mkdir __pycache__; sqlite3 db.sqlite3 'create table t(n)'; touch manage.py db.sqlite3-wal __pycache__/a.pyc")?
            .success()?;
        let said = project.run("WORD=w shoal up 2>&1")?.success()?;
        ensure!(said.contains("untracked database: ./app/db.sqlite3"), "{said}");
        project.says(&format!("{web} ls /code"), "both code manage.py own static")?;
        project.says(&read, "3 task task 2 2 live")
    })
}

#[test]
fn a_broken_input_has_no_end_and_a_host_obeys_the_pull_policy() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let absent = r#"absent: {<<: *usual, image: "127.0.0.1:5999/absent", profiles: [other], restart: "no"}"#;
        let project =
            Project::new(lab, &format!("\nservices:\n  db: {{<<: *usual, volumes: [./rows:/rows]}}\n  {absent}"))?;
        project.run("shoal up; mkfifo dump")?.success()?;
        for (command, victim) in [("exec", None), ("run", None), ("exec", Some("m1")), ("exec", Some("w1"))] {
            // The client holds both ends of the FIFO, so its input never ends.
            let import = format!("shoal compose {command} -T db sh -c 'cat | cat; touch /rows/committed' <>dump >got");
            let start = format!(
                "rm -f got status; ({import} & echo $! >pid; wait $! || echo $? >status) >/dev/null 2>&1 &
                 echo half >dump; until [ -s got ] && [ -s pid ]; do sleep 0.1; done"
            );
            project.run(&start)?.success()?;
            match victim {
                None => project.run("kill -9 $(cat pid)")?.success()?,
                Some(host) => lab.lab(["kill", host])?.success().and_then(|_| lab.lab(["start", host])?.success())?,
            };
            project.worker_ends("touch /rows/committed", TIMEOUT)?;
            eventually("the client has failed", TIMEOUT, || project.run("test -s status")?.success())?;
            eventually("nothing is committed", TIMEOUT, || project.says("shoal compose exec -T db ls /rows", ""))?;
        }
        project.says("head -c 5000000 /dev/zero | shoal compose run -T db wc -c", "5000000")?;

        let asked = lab.dir("w1")?.join("asked");
        let listen = format!(
            "busybox nc -ll -p 5999 -e touch '{}' >/dev/null 2>&1 & until ss -ltn | grep -q :5999; do sleep 0.1; done",
            asked.display()
        );
        lab.exec("w1", ["sh", "-c", &listen])?.success()?;
        let said = project.run("! shoal up absent 2>&1")?.success()?;
        ensure!(said.contains("pull_policy is never") && !asked.exists(), "{said}");
        Ok(())
    })
}

const ORDER: &str = r#"
services:
  db: {<<: *usual, command: [sh, -c, 'httpd -p 80 -h /rows; exec idle'], volumes: [./rows:/rows], healthcheck: {test: "true"}}
  app:
    <<: *usual
    command: [sh, -c, 'trap "sleep 2; wget -qO /saved/row db/row; exit" TERM; echo ERROR >&2; sleep 999 & wait']
    stop_grace_period: 30s
    volumes: ["SAVED:/saved"]
    depends_on: [db]
  migrate:
    <<: *usual
    profiles: [release]
    command: [sh, -c, 'trap "exit 0" TERM; echo began >>/saved/log; test -e /saved/go || sleep 8765 & wait']
    volumes: ["SAVED:/saved"]
  site:
    <<: *usual
    profiles: [release]
    command: [sh, -c, 'echo serves >>/saved/log; exec idle']
    volumes: ["SAVED:/saved"]
    depends_on: {migrate: {condition: service_completed_successfully}}
"#;

#[test]
fn the_commands_follow_dependencies_and_end_no_work_in_silence() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let saved = lab.dir("w1")?.join("saved");
        let project = Project::new(lab, &ORDER.replace("SAVED", &saved.to_string_lossy()))?;
        project.run("shoal up; shoal compose stop; shoal compose start app")?.success()?;
        project.says("shoal compose ps --format '{{.Service}}:{{.Health}}'", "app: db:healthy")?;
        project.says("shoal compose logs --no-log-prefix --tail 1 app | grep -o ERROR", "ERROR")?;
        project.run("echo row | shoal compose exec -T db tee /rows/row")?.success()?;

        let has_logged =
            |lines: &str| eventually(lines, TIMEOUT, || project.says(&format!("cat '{}/log'", saved.display()), lines));
        project.run("shoal up --detach site")?.success()?;
        has_logged("began")?;
        project.run("shoal compose stop migrate site")?.success()?;
        project.worker_ends("sleep 8765", TIMEOUT)?;
        fs::write(saved.join("go"), "")?;
        project
            .run("shoal compose start migrate site; shoal compose stop migrate; shoal compose start migrate")?
            .success()?;
        has_logged("began began serves")?;

        let said = project.run("shoal compose run -d db sleep 4321; ! shoal down 2>&1")?.success()?;
        ensure!(said.contains("has not ended: shop_db-run-"), "{said}");
        project.run("shoal down --remove-orphans")?.success()?;
        ensure!(fs::read_to_string(saved.join("row"))? == "row\n");
        Ok(())
    })
}

#[test]
fn slow_a_silent_client_ends_its_command_and_a_silent_host_fails_every_stop() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let project = Project::new(lab, "\nservices: {web: *usual}")?;
        let frozen = "setsid shoal compose run -T web sh -c 'echo runs; exec sleep 4321' </dev/zero >runs 2>&1 &
                      until grep -q runs runs; do sleep 0.1; done; kill -STOP $!";
        // Meanwhile, the reader of another command pauses until the managers have forgotten that command.
        let paused = "({ shoal compose run -T web sh -c 'sleep 1; head -c 100000 /dev/zero' && touch succeeded; } |
                       { head -c 1 >began; until [ -e go ]; do sleep 0.1; done; wc -c >rest; }) </dev/null >/dev/null 2>&1 &
                      until [ -s began ]; do sleep 0.1; done; shoal service ls --format '{{.Name}}' | grep run-";
        let name = project.run(&format!("shoal up >&2; {paused}"))?.success()?;
        project.run(frozen)?.success()?;
        project.worker_ends("sleep 4321", TIMEOUT * 2)?;
        eventually("the job is removed", TIMEOUT, || {
            project.run(&format!("shoal service inspect {name}"))?.failure(3)
        })?;
        eventually("the paused command succeeds", TIMEOUT, || project.says("touch go; cat succeeded rest", "99999"))?;

        lab.lab(["kill", "w1"])?.success()?;
        for _ in 0..2 {
            let said = project.run("! shoal compose stop 2>&1")?.success()?;
            ensure!(said.contains("shop_web.1 may still run on w1"), "{said}");
        }
        lab.lab(["start", "w1"])?.success()?;
        eventually("the stop succeeds", TIMEOUT, || project.says("shoal compose stop", "service shop_web stopped"))
    })
}
