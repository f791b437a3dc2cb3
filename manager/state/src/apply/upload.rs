//! Adds, names and removes uploads, and pins the images of commands to them.

use shoal_common::{
    Invalid, Name, NodeId, Platform, Reference,
    node::Liveness,
    service::{ContainerSpec, ServiceSpec},
    upload::Variant,
};
use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use super::{Entry, not_found};
use crate::{
    command::{Command, UploadChange},
    reply::{Outcome, Rejection, Reply},
    state::{State, Upload, UploadName},
};

/// How many images a cluster keeps, and how many names they have.
const MAX_UPLOADS: usize = 4096;

impl State {
    pub(super) fn change_uploads(&mut self, entry: Entry, change: &UploadChange) -> Outcome {
        match change {
            UploadChange::Add { name, is_unnamed, stack, variants, holders } => {
                self.add_upload(entry, name, variants, holders)?;
                if !is_unnamed {
                    let digest = Upload::digest_of(variants);
                    self.upload_names.insert(name.clone(), UploadName { digest, stack: stack.clone() });
                }
                if self.uploads.len().max(self.upload_names.len()) > MAX_UPLOADS {
                    let limit =
                        format!("a cluster keeps at most {MAX_UPLOADS} uploads: remove some with 'shoal image rm'");
                    return Err(Invalid::because("image", name, limit).into());
                }
            }
            UploadChange::Remove { names } => {
                for name in names {
                    self.upload_names.remove(name).ok_or_else(|| not_found("upload", name))?;
                }
            }
            UploadChange::Hold { node, has, lacks } => {
                has.iter().for_each(|key| self.change_upload(key, |upload| _ = upload.holders.insert(*node)));
                lacks.iter().for_each(|key| self.change_upload(key, |upload| _ = upload.holders.remove(node)));
            }
            UploadChange::Sweep => self.sweep_uploads(entry),
        }
        Ok(Reply::Done)
    }

    fn add_upload(
        &mut self,
        entry: Entry,
        name: &Reference,
        variants: &[Variant],
        holders: &BTreeSet<NodeId>,
    ) -> Result<(), Rejection> {
        self.check_platforms(name, variants.iter().filter_map(|variant| variant.platform.as_ref()).collect())?;
        let key = name.with_digest(Upload::digest_of(variants));
        let mut variants = variants.to_vec();
        variants.sort_by(|a, b| a.platform.cmp(&b.platform));
        let new = Upload { variants, created: entry.at, holders: BTreeSet::new(), unused_since: None };
        let upload = Arc::make_mut(self.uploads.entry(key).or_insert_with(|| Arc::new(new)));
        upload.holders.extend(holders);
        upload.unused_since = None;
        Ok(())
    }

    /// Refuses an image that no host can run. It was probably built for the user's laptop.
    fn check_platforms(&self, name: &Reference, built: Vec<&Platform>) -> Result<(), Invalid> {
        let hosts = self.nodes.values().filter(|node| !node.left).map(|node| &node.description);
        let hosts: BTreeSet<Platform> = hosts.filter_map(|it| Platform::new(&it.os, &it.arch, "").ok()).collect();
        if built.is_empty() || hosts.iter().any(|host| built.iter().any(|image| host.runs(image))) {
            return Ok(());
        }
        let listed = |all: Vec<&Platform>| all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
        let (built, hosts) = (listed(built), listed(hosts.iter().collect()));
        Err(Invalid::because(
            "image",
            name,
            format!("it is built for {built}, and the hosts are {hosts}: build it with --platform"),
        ))
    }

    fn change_upload(&mut self, key: &Reference, change: impl FnOnce(&mut Upload)) {
        if let Some(upload) = self.uploads.get_mut(key) {
            change(Arc::make_mut(upload));
        }
    }

    fn sweep_uploads(&mut self, entry: Entry) {
        let unused: BTreeSet<Reference> = self.unused_uploads().into_iter().cloned().collect();
        for (key, upload) in &self.uploads.clone() {
            match (upload.unused_since, unused.contains(key)) {
                (Some(since), true) if entry.at.since(since) >= Upload::GRACE => _ = self.uploads.remove(key),
                (None, true) => self.change_upload(key, |upload| upload.unused_since = Some(entry.at)),
                (Some(_), false) => self.change_upload(key, |upload| upload.unused_since = None),
                (Some(_), true) | (None, false) => {}
            }
        }
    }

    pub(super) fn remove_upload_names(&mut self, stack: &Name) {
        for (name, _) in self.upload_names.clone().iter().filter(|(_, it)| it.stack.as_ref() == Some(stack)) {
            self.upload_names.remove(name);
        }
    }

    /// Refuses to demote a manager that has the only copy of an image, unless it is down anyway.
    pub(super) fn check_last_copies(&self, node: NodeId) -> Result<(), Invalid> {
        let is_only_here = |upload: &Upload| self.upload_holders(upload).map(|holder| holder.id).eq([node]);
        let last = self.uploads.iter().find(|(_, upload)| upload.unused_since.is_none() && is_only_here(upload));
        match last.filter(|_| self.nodes.get(&node).is_some_and(|node| node.liveness == Liveness::Ready)) {
            Some((key, _)) => {
                let why = format!(
                    "it has the only copy of the uploaded image {key}: wait until another manager has fetched it, which \
                     'shoal doctor' shows"
                );
                Err(Invalid::because("node", self.node_name(node), why))
            }
            None => Ok(()),
        }
    }

    /// The command with a digest for each image that it names and that is an upload.
    pub(super) fn with_uploads<'c>(&self, command: &'c Command) -> Cow<'c, Command> {
        let mut command = Cow::Borrowed(command);
        let has_images = matches!(
            *command,
            Command::CreateService { .. }
                | Command::UpdateService { rollback: false, .. }
                | Command::DeployStack { .. }
                | Command::CreateContainer { .. }
        );
        if !has_images || self.upload_names.is_empty() {
            return command;
        }
        match command.to_mut() {
            Command::CreateService { spec } => self.pin_service(spec, None),
            // Scaling a service must not give it another image.
            Command::UpdateService { service, spec, .. } => {
                self.pin_service(spec, self.services.get(service).map(|service| &service.spec));
            }
            Command::DeployStack { spec, .. } => {
                spec.services.iter_mut().for_each(|service| self.pin_service(&mut service.spec, None));
            }
            Command::CreateContainer { spec, .. } => _ = self.pin(&mut spec.container),
            _ => {}
        }
        command
    }

    /// Leaves the images alone that `before` has.
    fn pin_service(&self, spec: &mut ServiceSpec, before: Option<&ServiceSpec>) {
        let is_new = |it: &ContainerSpec| before.is_none_or(|before| before.images().all(|image| *image != it.image));
        for sidecar in spec.sidecars.iter_mut().filter(|sidecar| is_new(&sidecar.container)) {
            self.pin(&mut sidecar.container);
        }
        if is_new(&spec.container)
            && let Some(upload) = self.pin(&mut spec.container)
        {
            spec.placement.platforms = upload.variants.iter().filter_map(|it| it.platform.clone()).collect();
        }
    }

    fn pin(&self, container: &mut ContainerSpec) -> Option<&Upload> {
        let image: Reference = container.image.parse().ok()?;
        let (key, upload) = self.find_upload(&image)?;
        if image.digest().is_none() {
            container.image = format!("{}@{}", container.image, key.digest()?);
        }
        Some(upload)
    }
}
