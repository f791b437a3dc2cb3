//! Under Compose, a container sees the present content of its mounted files when it starts again. So `restart` and `start` send
//! what was edited, and nothing else of the project's file.

use shoal_client::{Client, services, state::Outcome, volumes};
use shoal_common::{
    service::MountSource,
    setting::{SENT_FILES, SOURCES},
};
use shoal_compose::Stack;
use shoal_flags::{args::stack::Project, service::Spec};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::{
    layout::{Deployed, Scope, is_same},
    mounts,
    names::Names,
    send_mounts,
};
use crate::{
    command::stack::{converge::said, deploy, files::failed, find, history, recorded},
    failure::Failure,
    out,
};

/// Call this while the mounts are still paths.
pub(super) fn label(specs: &mut [Spec], stack: &Stack, names: &Names) {
    for spec in specs {
        let lines = Vec::from_iter(sources(spec, stack, names).into_values());
        SOURCES.set(&mut spec.labels, &lines);
    }
}

/// The lines of [`SOURCES`], by the targets of the mounts and files.
fn sources(spec: &Spec, stack: &Stack, names: &Names) -> BTreeMap<String, String> {
    let (project, service) = (&stack.project, &stack.project.services[spec.name.as_str()]);
    let mounts = spec.container.mounts.iter().filter(|it| service.local_targets.contains(&it.target));
    let mounts = mounts.filter_map(|mount| {
        let MountSource::Bind(path) = &mount.source else { return None };
        Some((&mount.target, names.shown(Path::new(path), service.home_targets.contains(&mount.target))))
    });
    let files = spec.container.files.iter().filter_map(|file| {
        let declared =
            if file.kind == shoal_common::file::FileKind::Secret { &project.secrets } else { &project.configs };
        let path = declared.get(&file.name.to_string())?.file.as_ref()?;
        Some((&file.target, names.of_any_checkout(Path::new(&path.value))))
    });
    mounts.chain(files).map(|(target, path)| (target.clone(), format!("{path}:{target}"))).collect()
}

/// The new uploads of mounts, by the service and the target.
#[derive(Debug, Default)]
pub(in crate::command::stack) struct Edited(BTreeMap<(String, String), String>);

impl Edited {
    /// Sends the files of these deployed services. A changed secret or config reaches all services that have it at once. If
    /// anything is edited, the same deploy gives the `restarted` services new tasks, so that it keeps the order of all.
    pub(in crate::command::stack) async fn send(
        client: &Client,
        flags: &Project,
        keys: &[String],
        services: &[&str],
        restarted: &[&str],
    ) -> Result<Self, Failure> {
        let (present, claims) = tokio::try_join!(services::list(client, &[]), volumes::claims(client, ""))?;
        let scope = Scope { services: services.iter().map(|it| (*it).to_owned()).collect() };
        let deployed = Deployed::of(&present, claims);
        let mut files = find::project(&recorded::flags(client, flags, None).await?)?;
        files.activate(keys);
        let (loaded, mut stack, mut draft) = files.mounted(services)?;
        let (names, directory) =
            (Names::new(&stack.name, files.directory(), files.home()), files.directory().to_owned());
        super::absolute::keep_deployed(&draft.specs, &mut stack, &deployed);
        let given = draft.specs.clone();
        let (mut packed, _) = mounts::settle(&mut draft.specs, &stack, &names, (&deployed, &scope), None).await?;

        let (mut edited, mut wanted_files) = (Self::default(), BTreeSet::new());
        for (given, new) in given.iter().zip(&draft.specs).filter(|(it, _)| services.contains(&it.name.as_str())) {
            let Some(old) = deployed.service(new) else { continue };
            let had = |line: &String| SOURCES.items(&old.labels).any(|it| it == line);
            let (same, other): (BTreeMap<_, _>, BTreeMap<_, _>) =
                sources(given, &stack, &names).into_iter().partition(|(_, line)| had(line));
            let is_shown = |target: &&String| {
                old.files().any(|it| it.target == **target)
                    || old.mounts().any(|it| it.target == **target && it.sent().is_some())
            };
            for target in other.keys().filter(is_shown) {
                out::note(format!(
                    "warning: {} keeps what its last deploy has put at {target}; 'shoal up' sends yours",
                    old.name
                ));
            }
            let own = new.files().filter(|it| same.contains_key(&it.target));
            let own = own.filter(|it| old.files().any(|had| (had.kind, &had.name) == (it.kind, &it.name)));
            wanted_files.extend(own.map(|it| (it.kind.to_string(), it.name.to_string())));
            for mount in &old.container.mounts {
                let now = new.container.mounts.iter().find(|it| match mount.merged_upload() {
                    Some(_) => is_same(it, mount),
                    None => it.target == mount.target && it.merged_upload().is_none() && same.contains_key(&it.target),
                });
                if let Some((_, upload)) = mount.sent().zip(now.and_then(|it| it.sent())).filter(|(a, b)| a != b) {
                    edited.0.insert((old.name.to_string(), mount.target.clone()), upload.clone());
                }
            }
        }
        draft.specs.retain(|spec| scope.has(spec));
        let pb::DeployStackRequest { mut files, mut dependencies, .. } =
            draft.checked(&loaded, &stack).map_err(failed)?;
        dependencies.retain(|it| services.iter().chain(restarted).any(|name| *name == it.on));
        files.retain(|it| wanted_files.contains(&(it.kind.clone(), it.name.clone())));
        let copies = packed.iter().filter_map(|it| it.copy.clone()).collect();
        packed.retain(|it| edited.0.values().any(|upload| *upload == it.upload));
        send_mounts(client, &packed, false).await?;
        let (name, revision) = (stack.name, shoal_proto::SPEC_REVISION);
        let mut request = pb::DeployStackRequest {
            name,
            files,
            copies,
            dependencies,
            revision,
            is_partial: true,
            ..Default::default()
        };
        // With its services, the deploy is a release, which a rollback undoes.
        let specs = present
            .into_iter()
            .filter_map(|it| it.spec)
            .filter(|it| scope.services.contains(&it.name) || restarted.contains(&it.name.as_str()));
        for mut spec in specs {
            edited.put_into(&mut spec);
            let own = spec.container.iter_mut().flat_map(|it| &mut it.files);
            own.filter(|it| wanted_files.contains(&(it.kind.clone(), it.name.clone()))).for_each(|it| it.version = 0);
            request.services.push(spec);
        }
        request.commit = history::commit(&directory);
        deploy_changes(client, request, restarted).await?;
        Ok(edited)
    }

    pub(in crate::command::stack) fn put_into(&self, spec: &mut pb::ServiceSpec) {
        for mount in spec.container.iter_mut().flat_map(|it| &mut it.mounts) {
            if let Some(upload) = self.0.get(&(spec.name.clone(), mount.target.clone())) {
                match SENT_FILES.is_set(&mount.volume_labels) {
                    true => SENT_FILES.set(&mut mount.volume_labels, upload.clone()),
                    false => mount.source.clone_from(upload),
                }
            }
        }
    }
}

/// Deploys the request if that changes anything.
async fn deploy_changes(
    client: &Client,
    mut request: pb::DeployStackRequest,
    restarted: &[&str],
) -> Result<(), Failure> {
    if request.files.is_empty() && request.services.is_empty() {
        return Ok(());
    }
    let trial = pb::DeployStackRequest { dry_run: true, ..request.clone() };
    let is_changed = |it: &pb::StackChange| Outcome::of(it) == Some(Outcome::Changed);
    if !client.control().deploy_stack(trial).await?.into_inner().changes.iter().any(is_changed) {
        return Ok(());
    }
    request.recreated.extend(restarted.iter().map(|name| (*name).to_owned()));
    let (stack, is_release) = (request.name.clone(), !request.services.is_empty());
    let changes = Vec::from_iter(deploy::send(client, request).await?.changes.into_iter().filter(is_changed));
    said(&changes)?;
    for secret in changes.iter().filter(|it| it.kind == "secret" && is_release) {
        out::note(format!(
            "warning: the secret {} now has the content of your file; 'shoal stack rollback {stack}' undoes that",
            secret.name
        ));
    }
    Ok(())
}
