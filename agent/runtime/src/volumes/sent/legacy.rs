//! Chooses the upload of a copy for which the log names none: below feature level 8, and until its first deploy at that level.
//! The task that starts brings its own.

use shoal_common::{
    copy::{Merge, Sent},
    data::VolumeInstanceId,
};
use std::{io, path::Path};

use super::{
    record::Record,
    rule::OnConflict,
    tree::{Tree, Upload},
    update,
};
use crate::SentFiles;

/// How many services the record remembers for one directory. One that it has forgotten merges its upload again.
const SERVICES_MAX: usize = 256;

pub(super) fn merge(
    tree: &Tree,
    record: &mut Record,
    subpath: &Path,
    sent: &SentFiles,
    instance: Option<VolumeInstanceId>,
) -> io::Result<()> {
    let before = record.directories.get(subpath).cloned().unwrap_or_default();
    // A restart of a service that is behind must not take the others' files back.
    let is_behind = !before.upload.is_empty()
        && sent.service.as_ref().is_some_and(|service| before.services.get(service) == Some(&sent.upload));
    let is_due = before.upload != sent.upload && !is_behind;
    let services = &mut record.directories.entry(subpath.to_owned()).or_default().services;
    // The files of a one-off are no release, so the next start of any service brings its own back.
    if is_due && (sent.service.is_none() || services.len() >= SERVICES_MAX) {
        services.clear();
    }
    services.extend(sent.service.clone().map(|service| (service, sent.upload.clone())));
    if is_due {
        let files = Sent { upload: sent.upload.clone(), statuses: None, overwrites: false, rules: None };
        let merge = Merge {
            subpath: subpath.to_owned(),
            sent: files,
            is_one_off: false,
            is_rollback: false,
            spared: Vec::new(),
        };
        update::run(tree, record, &merge, &Upload::list(&sent.path)?, instance, OnConflict::Skip)
    } else if *services != before.services {
        tree.write_record(record)
    } else {
        Ok(())
    }
}
