//! The files of a container, for `docker cp`.

use axum::{
    body::Body,
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, stream};
use shoal_archive::{Kind, Reader};
use shoal_common::Invalid;
use shoal_docker::host::archive::{HEADER, PathStat};
use shoal_proto::pb;
use std::path::Path;
use tonic::{Code, Status, Streaming};

use super::transfer::{download, upload};
use crate::http::docker::{Answer, Engine, query::Query, refusal::Refusal};

/// This many bytes contain the first header of an archive, even with a long name and a long link before it.
const BEGINNING_BYTES: usize = 16 << 10;
/// How many links are followed, as in Linux.
const LINKS_MAX: usize = 40;

/// The archive of a path. Its first entry is the path itself.
struct Opened {
    stat: PathStat,
    beginning: Vec<u8>,
    rest: Streaming<pb::ArchiveChunk>,
}

impl Engine {
    pub(super) async fn stat_path(&self, name: &str, query: &Query) -> Answer<Response> {
        let Opened { stat, .. } = self.open_path(name, query).await?;
        Ok([(HEADER, stat.encoded())].into_response())
    }

    pub(super) async fn copy_from(&self, name: &str, query: &Query) -> Answer<Response> {
        let Opened { stat, beginning, rest } = self.open_path(name, query).await?;
        Ok(([(HEADER, stat.encoded())], download(beginning, rest)).into_response())
    }

    /// As in Docker, files keep the owners that the archive names.
    pub(super) async fn copy_to(&self, name: &str, query: &Query, body: Body) -> Answer<StatusCode> {
        let (path, found) = (path(query)?, self.one_container(name).await?);
        let first = pb::CopyToContainerRequest { container: found.id, path, keep_owners: true, ..Default::default() };
        let mut host = self.client.disk(Some(found.node));
        upload(body, |chunks| {
            let rest = chunks.map(|data| pb::CopyToContainerRequest { data, ..Default::default() });
            host.copy_to_container(stream::iter([first]).chain(rest))
        })
        .await?;
        Ok(StatusCode::OK)
    }

    async fn open_path(&self, name: &str, query: &Query) -> Answer<Opened> {
        let (path, found) = (path(query)?, self.one_container(name).await?);
        let mut opened = self.open(&found, &path).await.map_err(|status| match status.code() {
            // Docker's clients look for this exact sentence.
            Code::NotFound => {
                Refusal::new(StatusCode::NOT_FOUND, format!("Could not find the file {path} in container {name}"))
            }
            _ => status.into(),
        })?;
        // Docker's clients expect the final target of a chain of links.
        let (mut at, mut next) = (path, opened.stat.link_target.clone());
        for _ in 0..LINKS_MAX {
            if next.is_empty() {
                break;
            }
            at = Path::new(&at).parent().unwrap_or(Path::new("/")).join(&next).display().to_string();
            next = self.open(&found, &at).await.map(|target| target.stat.link_target).unwrap_or_default();
            opened.stat.link_target.clone_from(&at);
        }
        Ok(opened)
    }

    async fn open(&self, of: &pb::Container, path: &str) -> Result<Opened, Status> {
        let request = pb::CopyFromContainerRequest { container: of.id, path: path.to_owned(), follow_link: false };
        let mut rest = self.client.disk(Some(of.node)).copy_from_container(request).await?.into_inner();
        let mut beginning = Vec::new();
        while beginning.len() < BEGINNING_BYTES
            && let Some(chunk) = rest.message().await?
        {
            beginning.extend(chunk.data);
        }
        let stat = first_entry(&beginning).ok_or_else(|| Status::not_found(format!("{path} is gone")))?;
        Ok(Opened { stat, beginning, rest })
    }
}

fn path(query: &Query) -> Result<String, Invalid> {
    match query.text("path") {
        "" => Err(Invalid::new("path", "", "a path in the container")),
        path => Ok(format!("/{}", path.trim_start_matches('/'))),
    }
}

fn first_entry(archive: &[u8]) -> Option<PathStat> {
    let entry = Reader::new(archive).next_entry().ok()??;
    let (size_bytes, link_target) = match &entry.kind {
        Kind::File(content) => (content.size(), String::new()),
        Kind::Symlink(target) | Kind::HardLink(target) => (0, target.display().to_string()),
        Kind::Directory | Kind::Node(..) => (0, String::new()),
    };
    Some(PathStat {
        name: entry.path.to_string_lossy().trim_end_matches('/').to_owned(),
        size_bytes,
        mode: entry.mode,
        modified_ms: u64::try_from(entry.modified.tv_sec).unwrap_or(0).saturating_mul(1000),
        is_directory: entry.kind == Kind::Directory,
        link_target,
    })
}
