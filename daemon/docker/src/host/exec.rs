//! Exec: an additional process in a container. Docker's clients create it, start it, and then ask for its exit code.

use serde::Serialize;
use shoal_common::Invalid;
use shoal_json::Object;
use shoal_proto::pb;

use super::{
    create::{environment, refuse_unset},
    keys::Keys,
};

/// The body of `POST /containers/ID/exec`.
#[derive(Debug, Clone, PartialEq)]
pub struct Exec {
    pub start: pb::ExecStart,
    pub stdout: bool,
    pub stderr: bool,
    pub detach_keys: Keys,
    pub size: Option<pb::WindowSize>,
}

/// The body of `POST /exec/ID/start`.
#[derive(Debug, Clone, PartialEq)]
pub struct Start {
    pub detach: bool,
    /// Whether the client expects raw output, without the frames that separate stdout and stderr.
    pub tty: bool,
    pub size: Option<pb::WindowSize>,
}

/// The answer to `GET /exec/ID/json`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Inspected {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    pub running: bool,
    pub exit_code: Option<i32>,
    pub open_stdin: bool,
    pub open_stdout: bool,
    pub open_stderr: bool,
    pub process_config: ProcessConfig,
    #[serde(flatten)]
    pub unset: crate::unset::Exec,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProcessConfig {
    pub entrypoint: String,
    pub arguments: Vec<String>,
    pub user: String,
    pub tty: bool,
    pub privileged: bool,
}

impl Exec {
    /// `inherited` is the environment of the container.
    pub fn parse(container: u64, inherited: &[String], body: &[u8]) -> Result<Self, Invalid> {
        let fields = Object::parse_optional(body)?;
        let args = fields.words("Cmd")?.filter(|args| !args.is_empty());
        let (env, unset) = environment(&fields)?;
        refuse_unset(&unset, inherited)?;
        let start = pb::ExecStart {
            container,
            args: args.ok_or_else(|| fields.invalid("Cmd", "a command"))?,
            env,
            workdir: fields.text("WorkingDir")?,
            user: fields.text("User")?,
            tty: fields.get("Tty")?,
            stdin: fields.get("AttachStdin")?,
            privileged: fields.get("Privileged")?,
            detached: false,
        };
        let exec = Self {
            start,
            stdout: fields.get("AttachStdout")?,
            stderr: fields.get("AttachStderr")?,
            detach_keys: Keys::parse_or_default(&fields.get::<String>("DetachKeys")?)?,
            size: window(fields.get("ConsoleSize")?),
        };
        // Some clients repeat the container's id in this body, or send `Detach`, which belongs to the later start request.
        fields.ignore(&["Container", "Id", "Detach"]);
        fields.refuse_unread().map(|()| exec)
    }

    pub fn inspected(&self, id: &str, running: bool, exit_code: Option<i32>) -> Inspected {
        let pb::ExecStart { container, args, user, tty, stdin, privileged, .. } = self.start.clone();
        let mut words = args.into_iter();
        let (entrypoint, arguments) = (words.next().unwrap_or_default(), words.collect());
        Inspected {
            unset: Default::default(),
            id: id.to_owned(),
            container_id: crate::container::long_id(container),
            running,
            exit_code,
            open_stdin: stdin,
            open_stdout: self.stdout,
            open_stderr: self.stderr,
            process_config: ProcessConfig { entrypoint, arguments, user: user.unwrap_or_default(), tty, privileged },
        }
    }
}

impl Start {
    pub fn parse(body: &[u8]) -> Result<Self, Invalid> {
        let fields = Object::parse_optional(body)?;
        // Unread fields are accepted, because some libraries add their own options. None of them affects the process.
        Ok(Self { detach: fields.get("Detach")?, tty: fields.get("Tty")?, size: window(fields.get("ConsoleSize")?) })
    }
}

/// Returns `None` for a size of 0, which Docker's clients send when there is no terminal.
pub fn window([rows, columns]: [u32; 2]) -> Option<pb::WindowSize> {
    (rows > 0 && columns > 0).then_some(pb::WindowSize { rows, columns })
}
