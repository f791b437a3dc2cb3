//! Secrets and configs.

use shoal_client::request_id;
use shoal_common::file::FileKind;
use shoal_docker::{
    filters::Filters,
    id,
    secret::SecretOrConfig,
    swarm::{Written, file},
};
use shoal_proto::pb;
use tonic::{Code, Status};

use super::{Answer, Engine, query::Query, refusal::Refusal};

impl Engine {
    pub(super) async fn files(&self, kind: FileKind, query: &Query) -> Answer<Vec<SecretOrConfig>> {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = self.list_files(kind, Vec::new()).await?;
        filters.files(&mut found)?;
        Ok(found.iter().map(|found| file::shown(kind, found)).collect())
    }

    /// Returns a secret or a config. Only a writable socket shows the content of a config.
    pub(super) async fn file(&self, kind: FileKind, name: &str) -> Answer<SecretOrConfig> {
        let mut shown = file::shown(kind, &self.one_file(kind, name).await?);
        shown.spec.data.take_if(|_| !self.writes);
        Ok(shown)
    }

    pub(super) async fn create_file(&self, kind: FileKind, body: &[u8]) -> Answer<Written> {
        let request = pb::CreateFileRequest { request_id: request_id(), ..file::parse_create(kind, body)? };
        let id = id::of_file(kind, &request.name);
        self.client.control().create_file(request).await?;
        Ok(Written { id, warnings: Vec::new() })
    }

    pub(super) async fn update_file(&self, kind: FileKind, name: &str, query: &Query, body: &[u8]) -> Answer<()> {
        let request = file::parse_update(kind, body, query.text("version"), &self.one_file(kind, name).await?)?;
        let request = pb::UpdateFileRequest { request_id: request_id(), ..request };
        Ok(self.client.control().update_file(request).await.map(drop)?)
    }

    pub(super) async fn remove_file(&self, kind: FileKind, name: &str) -> Answer<()> {
        let names = vec![self.one_file(kind, name).await?.name];
        let request = pb::RemoveFilesRequest { kind: kind.to_string(), names, unused: false, request_id: request_id() };
        Ok(self.client.control().remove_files(request).await.map(drop)?)
    }

    async fn one_file(&self, kind: FileKind, text: &str) -> Answer<pb::File> {
        if let Some(found) = self.named_file(kind, id::file_name(kind, text)).await? {
            return Ok(found);
        }
        // The name cannot be derived from the prefix of an id, so all files are searched.
        let all = if id::may_begin_file(text) { self.list_files(kind, Vec::new()).await? } else { Vec::new() };
        let found = match all.iter().find(|file| id::of_file(kind, &file.name).starts_with(text)) {
            Some(file) => self.named_file(kind, &file.name).await?,
            None => None,
        };
        found.ok_or_else(|| Refusal::missing(&kind.to_string(), text))
    }

    async fn named_file(&self, kind: FileKind, name: &str) -> Answer<Option<pb::File>> {
        match self.list_files(kind, vec![name.to_owned()]).await {
            Ok(found) => Ok(found.into_iter().next()),
            Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    async fn list_files(&self, kind: FileKind, names: Vec<String>) -> Result<Vec<pb::File>, Status> {
        let request = pb::ListFilesRequest { kind: kind.to_string(), names };
        Ok(self.client.control().list_files(request).await?.into_inner().files)
    }
}
