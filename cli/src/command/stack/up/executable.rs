//! Compose mounts the file of a config or a secret, so a script that is executable here is executable in the container.

use shoal_common::file::FileKind;
use shoal_compose::Stack;
use shoal_flags::service::Spec;
use std::{fs, os::unix::fs::PermissionsExt as _};

use super::layout::Deployed;

const EXECUTABLE: u32 = 0o111;

/// Makes such files executable, unless they have a `mode`. One that is deployed otherwise stays so, because its service would restart.
pub(super) fn mark(specs: &mut [Spec], stack: &Stack, deployed: &Deployed) {
    let project = &stack.project;
    for spec in specs {
        let (service, before) = (&project.services[spec.name.as_str()], deployed.service(spec));
        // A spec has its files in this order.
        for (file, grant) in spec.container.files.iter_mut().zip(service.secrets.iter().chain(&service.configs)) {
            let declared = match file.kind {
                FileKind::Secret => &project.secrets,
                FileKind::Config => &project.configs,
                FileKind::Login => continue,
            };
            let here = declared.get(&grant.source.value).and_then(|it| fs::metadata(&it.file.as_ref()?.value).ok());
            let had = before.and_then(|it| it.container.files.iter().find(|had| had.target == file.target));
            if grant.mode.is_none()
                && here.is_some_and(|it| it.permissions().mode() & EXECUTABLE != 0)
                && had.is_none_or(|had| had.mode & EXECUTABLE != 0)
            {
                file.mode |= EXECUTABLE;
            }
        }
    }
}
