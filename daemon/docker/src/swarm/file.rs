//! Secrets and configs.

use data_encoding::BASE64;
use shoal_common::{Invalid, file::FileKind};
use shoal_json::Object;
use shoal_proto::pb;

use super::{Refused, check_version, removed};
use crate::{
    id,
    secret::{SecretOrConfig, inspected},
};

pub fn shown(kind: FileKind, file: &pb::File) -> SecretOrConfig {
    SecretOrConfig { id: id::of_file(kind, &file.name), ..inspected(file) }
}

pub fn parse_create(kind: FileKind, body: &[u8]) -> Result<pb::CreateFileRequest, Invalid> {
    let sent = &Object::parse(body)?;
    // Drop the parser's error, because it could quote the secret.
    let data = sent.get::<String>("Data").ok().and_then(|data| BASE64.decode(data.as_bytes()).ok());
    let request = pb::CreateFileRequest {
        kind: kind.to_string(),
        name: sent.get("Name")?,
        labels: sent.get("Labels")?,
        content: data.ok_or_else(|| Invalid::new("Data", "…", "text in base 64"))?,
        template: !sent.object("Templating")?.one_of("Name", &["golang"])?.is_empty(),
        request_id: String::new(),
    };
    sent.refuse_unread().map(|()| request)
}

/// Parses an update of a secret or config. Unlike in Docker, the content may change, which creates a new version.
pub fn parse_update(
    kind: FileKind,
    body: &[u8],
    version: &str,
    present: &pb::File,
) -> Result<pb::UpdateFileRequest, Refused> {
    let (sent, shown) = (parse_create(kind, body)?, inspected(present));
    check_version(version, shown.version.index)?;
    if !sent.name.is_empty() && sent.name != present.name {
        return Err(
            Invalid::new("Name", sent.name, format!("{}, because a {kind} keeps its name", present.name)).into()
        );
    }
    if sent.template != shown.spec.templating.is_some() {
        return Err(
            Invalid::new("Templating", sent.template, format!("the value that the {kind} was created with")).into()
        );
    }
    Ok(pb::UpdateFileRequest {
        kind: sent.kind,
        name: present.name.clone(),
        labels_remove: removed(&present.labels, &sent.labels),
        labels_add: sent.labels,
        content: Some(sent.content).filter(|content| !content.is_empty()),
        request_id: String::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_replaces_the_labels_and_keeps_content_that_it_does_not_have() {
        let versions = vec![pb::FileVersion { number: 2, ..Default::default() }];
        let labels = [("old".to_owned(), String::new())].into();
        let key = pb::File { name: "key".into(), labels, versions, ..Default::default() };
        let update = |body: &str, version| parse_update(FileKind::Secret, body.as_bytes(), version, &key);
        let request = update(r#"{"Name":"key","Labels":{"new":""}}"#, "2").unwrap();
        assert_eq!((request.labels_remove, request.labels_add.len(), request.content), (vec!["old".into()], 1, None));
        assert_eq!(update("{}", "1"), Err(Refused::OutOfSequence));
        for wrong in [r#"{"Name":"other"}"#, r#"{"Driver":{"Name":"vault"}}"#, r#"{"Data":"pass word"}"#] {
            assert!(matches!(update(wrong, "2"), Err(Refused::Invalid(why)) if !why.to_string().contains("pass")));
        }
    }
}
