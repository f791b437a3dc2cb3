//! Small answers to requests that change something.

use serde::Serialize;
use shoal_common::container::{Phase, Wanted};
use shoal_proto::pb;

use crate::{phase, text::size, wanted};

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Created {
    pub id: String,
    pub warnings: Vec<String>,
}

/// The answer to `wait`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Exit {
    pub status_code: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ExitError>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExitError {
    pub message: String,
}

impl Exit {
    /// 128 plus the number of SIGKILL.
    const KILLED: i32 = 137;
    /// The exit status of `docker run` when the daemon has failed.
    const UNKNOWN: i32 = 125;

    /// `last` is the container as the managers knew it at the end of the wait.
    pub fn of(last: Option<&pb::Container>) -> Self {
        let Some((status, wanted)) = last.and_then(|last| Some((last.status.as_ref()?, wanted(last)))) else {
            return Self::failed("the container was removed, and its exit code is not known");
        };
        let status_code = match (status.exit_code, phase(status), wanted) {
            (Some(code), _, _) => code,
            (None, Some(Phase::Running), Some(Wanted::Removed)) => Self::KILLED,
            (None, Some(Phase::Running), _) => {
                return Self::failed("the container runs again, and its exit code is not known");
            }
            // The container has never had a process.
            (None, _, _) => 0,
        };
        Self { status_code, error: None }
    }

    pub fn failed(why: &str) -> Self {
        Self { status_code: Self::UNKNOWN, error: Some(ExitError { message: why.to_owned() }) }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Top {
    pub titles: [&'static str; 2],
    pub processes: Vec<[String; 2]>,
}

impl From<pb::ContainerStats> for Top {
    fn from(of: pb::ContainerStats) -> Self {
        Self {
            titles: ["PID", "CMD"],
            processes: of.processes.into_iter().map(|p| [p.pid.to_string(), p.command]).collect(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pruned {
    #[serde(flatten)]
    pub deleted: Deleted,
    pub space_reclaimed: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub enum Deleted {
    #[serde(rename = "ContainersDeleted")]
    Containers(Vec<String>),
    #[serde(rename = "VolumesDeleted")]
    Volumes(Vec<String>),
    #[serde(rename = "ImagesDeleted")]
    Images(Vec<ImageRemoval>),
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub enum ImageRemoval {
    Untagged(String),
    Deleted(String),
}

/// One line in the streamed answer to a pull, an import or a load.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum Progress {
    Status { status: String },
    Stream { stream: String },
    Bytes { status: &'static str, id: &'static str, progress: String, progress_detail: ProgressDetail },
    Error { error: String, error_detail: crate::system::ErrorResponse },
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ProgressDetail {
    pub current: u64,
    pub total: u64,
}

impl Progress {
    pub fn status(status: impl Into<String>) -> Self {
        Self::Status { status: status.into() }
    }

    pub fn error(message: String) -> Self {
        Self::Error { error: message.clone(), error_detail: crate::system::ErrorResponse { message } }
    }
}

impl From<pb::PullProgress> for Progress {
    /// A host counts the bytes of all layers together.
    fn from(pb::PullProgress { done_bytes, total_bytes }: pb::PullProgress) -> Self {
        Self::Bytes {
            status: if done_bytes < total_bytes { "Downloading" } else { "Extracting" },
            id: "layers",
            progress: format!("{}/{}", size(done_bytes), size(total_bytes)),
            progress_detail: ProgressDetail { current: done_bytes, total: total_bytes },
        }
    }
}
