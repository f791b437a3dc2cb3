//! Docker's clients change containers, images and volumes.

mod containers;
mod files;
mod tasks;

use std::{fs, path::Path, time::Duration};

use anyhow::ensure;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab, runtimes::newer};

const SOCKET: &str = "/run/shoal/api/docker.sock";
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Docker's command on a host. m1 serves an API that writes, and w1 one that does not.
#[derive(Clone, Copy)]
struct Docker<'a> {
    lab: &'a Lab,
    host: &'a str,
    /// Where it is, if that is not in the PATH.
    programs: Option<&'a Path>,
    /// For the files of the test.
    dir: &'a Path,
}

impl Docker<'_> {
    /// Runs a script in which `docker` is the program, and `api` is curl for the socket.
    fn sh(&self, script: &str) -> anyhow::Result<Output> {
        let (path, dir) =
            (self.programs.map(|dir| format!("{}:", dir.display())).unwrap_or_default(), self.dir.display());
        let script = format!(
            "set -e; cd {dir}; export PATH={path}$PATH DOCKER_HOST=unix://{SOCKET} DOCKER_CONFIG={dir}/config
             api() {{ path=$1; shift; curl -sS --unix-socket {SOCKET} \"$@\" \"http://docker$path\"; }}
             {script}"
        );
        self.lab.exec(self.host, ["timeout", "120", "sh", "-c", &script])
    }

    fn prints(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        let said = self.sh(script)?.success()?;
        ensure!(said.trim() == expected, "{script}: {said:?} instead of {expected:?}");
        Ok(())
    }

    fn soon_prints(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        eventually(script, SETTLE_TIMEOUT, || self.prints(script, expected))
    }

    fn fails(&self, script: &str, status: i32, words: &str) -> anyhow::Result<()> {
        let said = self.sh(script)?.failure(status)?;
        ensure!(said.contains(words), "{script}: {said:?} lacks {words:?}");
        Ok(())
    }
}

fn with(programs: Option<&Path>) -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        for (host, writes) in [("m1", true), ("w1", false)] {
            let settings = format!("docker-api = \"unix://{SOCKET}\"\ndocker-api-write = {writes}\n");
            fs::write(lab.dir(host)?.join("daemon.toml"), settings)?;
            lab.lab(["stop", host])?.success()?;
            lab.lab(["start", host])?.success()?;
        }
        let dir = tempfile::tempdir()?;
        let docker = Docker { lab, host: "m1", programs, dir: dir.path() };
        docker.soon_prints("docker node ls --format {{.Status}}", "Ready\nReady")?;
        containers::run_in_the_foreground(docker)?;
        containers::live_in_the_background(docker)?;
        containers::have_terminals(docker)?;
        containers::share_their_ipc_and_fail_if_nobody_reads(docker)?;
        files::are_copied(docker)?;
        files::volumes_are_created_and_pruned(docker)?;
        files::images_come_and_go(docker)?;
        tasks::are_containers_too(docker)
    })
}

#[test]
fn dockers_command_changes_containers_images_and_volumes() -> anyhow::Result<()> {
    with(None)
}

#[test]
#[ignore = "needs a newer docker: tests/scripts/clients.sh"]
fn a_newer_command_of_docker_does_the_same() -> anyhow::Result<()> {
    with(newer("docker")?.parent())
}
