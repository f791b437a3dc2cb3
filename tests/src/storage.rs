//! A place for the snapshots of a lab: a directory that all hosts share, or an S3 server on the lab's router.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use crate::{Lab, eventually, runtimes::newer};

const ADDRESS: &str = "172.31.0.1:9000";

#[derive(Debug)]
pub struct Storage<'l> {
    lab: &'l Lab,
    dir: PathBuf,
    is_s3: bool,
    server: Option<Child>,
}

impl<'l> Storage<'l> {
    /// What opens it, as an env-file. The keys are always given, or restic would look for others.
    pub const VARIABLES: &'static str =
        "RESTIC_PASSWORD=a-long-random-password\nAWS_ACCESS_KEY_ID=the-key\nAWS_SECRET_ACCESS_KEY=its-secret\n";

    /// S3 needs rclone: `tests/scripts/newer.sh`.
    pub fn new(lab: &'l Lab, is_s3: bool) -> anyhow::Result<Self> {
        let mut storage = Self { lab, dir: lab.dir("m1")?.join("storage"), is_s3, server: None };
        fs::create_dir_all(storage.dir.join("bucket"))?;
        if is_s3 {
            storage.start()?;
        }
        Ok(storage)
    }

    pub fn url(&self) -> String {
        if self.is_s3 { format!("s3:http://{ADDRESS}/bucket") } else { format!("{}/bucket", self.dir.display()) }
    }

    /// Kills the server, or takes the directory away.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        match self.server.take() {
            Some(mut server) => server.kill().and_then(|()| server.wait().map(drop))?,
            None => fs::rename(&self.dir, self.dir.with_extension("gone"))?,
        }
        Ok(())
    }

    pub fn start(&mut self) -> anyhow::Result<()> {
        if !self.is_s3 {
            // restic creates the directories of what it writes meanwhile.
            if self.dir.exists() {
                fs::remove_dir_all(&self.dir)?;
            }
            return Ok(fs::rename(self.dir.with_extension("gone"), &self.dir)?);
        }
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.lab.switch_netns()?.display())).arg(newer("rclone")?);
        command.args(["serve", "s3", "--config", "", "--addr", ADDRESS, "--auth-key", "the-key,its-secret"]);
        self.server = Some(command.arg(&self.dir).stdin(Stdio::null()).stderr(Stdio::null()).spawn()?);
        eventually("the S3 server answers", Duration::from_secs(30), || {
            self.lab.at_switch(["curl", "-sS", "--noproxy", "*", ADDRESS])?.success().map(drop)
        })
    }
}

impl Drop for Storage<'_> {
    fn drop(&mut self) {
        if self.server.is_some()
            && let Err(error) = self.stop()
        {
            eprintln!("cannot end the S3 server: {error:#}");
        }
    }
}
