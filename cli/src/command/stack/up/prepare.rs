//! Turns a project into the request that deploys it. It builds and sends nothing.

use shoal_client::{Client, projects, services, uploads};
use shoal_common::{
    Reference,
    service::FailureAction,
    setting::{self, NEVER_PULLS},
};
use shoal_compose::{Group, Loaded, Stack};
use shoal_flags::args::stack::{Project, Up};
use shoal_proto::pb;
use std::collections::BTreeSet;
use tonic::Code;

use super::{
    absolute,
    build::Build,
    colocation, defaults, executable,
    hosts::Hosts,
    ipv6,
    layout::{Deployed, Scope},
    mounts::{self, Packed},
    names::Names,
    owner, recreate,
    rollback::Choices,
    selection::Selection,
};
use crate::{
    command::stack::{
        default_route,
        deploy::{Resolve, pin},
        files::{StackFiles, failed},
        find, groups, history,
        recorded::{self, Notes, Recorded},
    },
    connection::Connection,
    failure::Failure,
    out,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Release,
    /// Like a release, and it repeats all notes.
    DryRun,
    OneOff,
}

/// All that is known before anything is built.
pub(super) struct Prepared {
    pub(super) client: Client,
    pub(super) request: pb::DeployStackRequest,
    pub(super) builds: Vec<Build>,
    pub(super) packed: Vec<Packed>,
    /// The cluster's services before the deploy. Here and in `request`, each member of a group is a service.
    pub(super) present: Vec<pb::Service>,
    /// The same as the cluster has them.
    pub(super) services: Vec<pb::Service>,
    pub(super) groups: Vec<Group>,
    pub(super) choices: Choices,
    pub(super) selection: Selection,
}

/// The files of a project.
struct Read {
    files: StackFiles,
    loaded: Loaded,
    stack: Stack,
    /// Whether the whole file loads. The other services then count with all their keys, so that `up SERVICE` gives the specs of `up`.
    checks_all: bool,
}

fn read(flags: &Project, a: &Up) -> Result<Read, Failure> {
    let mut files = find::project(flags)?;
    files.activate(&a.services);
    let checks_all =
        a.services.is_empty() || files.project(&mut |_| {}).is_ok_and(|(.., draft)| draft.wrong.is_empty());
    if !checks_all {
        files.check_only(&a.services);
    }
    let (loaded, stack) = files.named()?;
    Ok(Read { files, loaded, stack, checks_all })
}

pub(super) async fn prepare(daemon: &Connection, a: &Up, purpose: Purpose) -> Result<Prepared, Failure> {
    let given = read(&a.project, a);
    let (name, given) = match &a.project.project_name {
        Some(name) => (name.to_string(), given),
        None => given.map(|it| (it.stack.name.clone(), Ok(it)))?,
    };
    let client = match daemon.client().await {
        Ok(client) => client,
        Err(unreached) => {
            let Read { files, loaded, stack, .. } = given?;
            Selection::of(&loaded, &stack, a)?;
            let (_, _, draft) = files.project(&mut |note| out::note(note.to_string()))?;
            return Err(if draft.wrong.is_empty() { unreached } else { failed(draft.wrong) });
        }
    };
    let (hosts, present, claims, uploaded, last, listed) = tokio::join!(
        Hosts::list(&client),
        services::list(&client, &[]),
        shoal_client::volumes::claims(&client, ""),
        uploads::list(&client, ""),
        projects::stack(&client, &name),
        async { client.control().list_networks(pb::ListNetworksRequest::default()).await }
    );
    let last = match last {
        // A caller who may not see the stack is refused by the deploy.
        Err(status) if status.code() == Code::PermissionDenied => pb::Project::default(),
        Err(status) => return Err(given.err().unwrap_or_else(|| status.into())),
        Ok(last) => last.and_then(|it| it.project).unwrap_or_default(),
    };
    // A one-off command has chosen its files already.
    let recorded = Recorded::of(&a.project, &name, &last).filter(|_| purpose != Purpose::OneOff);
    let flags = recorded.as_ref().map_or(&a.project, |it| &it.flags);
    let Read { mut files, loaded, stack, checks_all } = match &recorded {
        Some(recorded) => recorded.announce(read(flags, a))?,
        None => given?,
    };
    let selection = Selection::of(&loaded, &stack, a)?;
    let (hosts, services, claims) = (hosts?, present?, claims?);
    let present = groups::unfolded(&name, &services);
    let mut notes = if purpose == Purpose::DryRun { Notes::default() } else { Notes::after(&last) };
    find::override_note(flags, &files).iter().for_each(|note| notes.once(note));
    let project = (purpose != Purpose::OneOff).then(|| recorded::next(flags));
    if a.prune {
        // The request must have what these services use, or it would be pruned.
        let exists = |key: &&String| {
            present
                .iter()
                .flat_map(|it| &it.spec)
                .any(|spec| spec.name == shoal_common::service::service_name(&stack.name, key))
        };
        files.activate(&Vec::from_iter(loaded.inactive.iter().filter(exists).cloned()));
        let keys = loaded.project.services.keys().chain(&loaded.inactive).filter(|_| !checks_all);
        files.check_only(&Vec::from_iter(keys.filter(exists).cloned()));
    }
    let (loaded, mut stack, mut draft) = files.project(&mut |note| notes.of_file(note))?;
    let (deployed, names) = (Deployed::of(&present, claims), Names::new(&stack.name, files.directory(), files.home()));
    absolute::keep_deployed(&draft.specs, &mut stack, &deployed).iter().for_each(|note| notes.once(note));
    recreate::scale(&mut draft.specs, &stack, a)?;
    defaults::apply(&mut draft.specs);
    let scope = Scope { services: selection.deployed.clone() };
    let examiner = (purpose != Purpose::OneOff).then_some(&client);
    let packed = match mounts::settle(&mut draft.specs, &stack, &names, (&deployed, &scope), examiner).await {
        Ok((packed, said)) => {
            said.iter().for_each(|it| if it.starts_with("warning:") { out::note(it) } else { notes.once(it) });
            packed
        }
        Err(of_mounts) => {
            // Some settings are refused only because their mounts are still paths.
            draft.specs.retain(|spec| scope.has(spec));
            draft.specs.iter_mut().for_each(|spec| spec.snapshots = Default::default());
            let others = draft.checked(&loaded, &stack).err().map(|wrong| failed(wrong).message);
            let message = Vec::from_iter(others.into_iter().chain([of_mounts.message])).join("\n");
            return Err(Failure { message, ..of_mounts });
        }
    };
    owner::label(&mut draft.specs, &stack, &deployed);
    absolute::create_missing(&mut draft.specs, &stack, &deployed);
    for spec in &mut draft.specs {
        if stack.project.services[spec.name.as_str()].up.never_pulls {
            NEVER_PULLS.turn_on(&mut spec.labels);
        }
        if let Some(before) = deployed.service(spec) {
            setting::keep_retired(&before.labels, &mut spec.labels);
        }
    }
    let mut warnings = hosts.partial_views(&draft.specs);
    executable::mark(&mut draft.specs, &stack, &deployed);
    warnings.extend(colocation::label(&mut draft.specs, &deployed, &|specs| hosts.have_one_for(specs)));
    warnings.extend(colocation::copies(&draft.specs, &deployed));
    warnings.iter().for_each(|warning| notes.once(&format!("warning: {warning}")));
    draft.specs.retain(|spec| scope.has(spec));
    let needed_volumes = mounts::external(draft.specs.iter(), &stack);
    let unwritten_copies = mounts::unwritten_copies(&client, &draft.specs, &deployed).await;
    let request = draft.checked(&loaded, &stack).map_err(failed)?;
    let mut request = pb::DeployStackRequest { prune: a.prune, keeps_unnamed: Some(true), needed_volumes, ..request };
    request.unwritten_copies = unwritten_copies;
    request.is_partial = !a.services.is_empty() && !a.prune;
    request.commit = history::commit(files.directory());
    request.copies = packed.iter().filter_map(|it| Some(it.copy.as_ref()?.message())).collect();
    recreate::by_flags(&mut request, a, &deployed.claims);
    selection.restrict(&mut request, &stack, &services);
    if purpose != Purpose::OneOff {
        groups::check(&stack, &request, &services)?;
    }
    let listed = listed?.into_inner().networks;
    let networks = Vec::from_iter(listed.iter().filter_map(|it| it.spec.clone()));
    ipv6::choose(&stack, &networks, hosts.without_ipv4(), &mut request).iter().for_each(|note| notes.once(note));
    out::warnings(&default_route::check(&stack, &request, &present, &listed).map_err(failed)?);
    request.project = project.map(|it| pb::Project { notes: notes.digests(!a.services.is_empty()), ..it });
    let builds = Build::all(&stack, &loaded, (&request, &selection.deployed), &hosts)?;
    let of_flag = if a.of_compose.pull == Some(true) { Resolve::Always } else { Resolve::of_flag(&a.resolve_image) };
    if of_flag != Resolve::Never {
        // The managers pin an upload to its newest digest.
        let uploaded = uploaded?.into_iter().flat_map(|upload| upload.names);
        let own: BTreeSet<Reference> =
            uploaded.chain(builds.iter().flat_map(|it| it.names.clone())).flat_map(|it| it.parse()).collect();
        let resolve = |spec: &pb::ServiceSpec| {
            let is_own = spec.container.iter().flat_map(|it| it.image.parse()).any(|image| own.contains(&image));
            match &stack.project.services[&spec.name].up {
                _ if is_own || !selection.deployed.contains(&spec.name) => Resolve::Never,
                choices if choices.always_pulls => Resolve::Always,
                choices if choices.never_pulls => Resolve::Keep,
                _ => of_flag,
            }
        };
        pin(&client, &mut request, &present, &resolve).await?;
    }
    let staying = stack.project.services.iter().filter(|(_, it)| {
        let action = it.deploy.update_config.as_ref().map(|config| config.failure_action);
        it.up.has_failure_action && action != Some(FailureAction::Rollback)
    });
    let staying = staying.map(|(name, _)| Group::service_of(&stack.groups, name).to_owned()).collect();
    let built = stack.project.services.iter().filter(|(_, it)| it.build.is_some()).map(|(name, _)| name.clone());
    let choices = Choices { staying, built: built.collect(), renewed: request.renewed.clone() };
    Ok(Prepared { client, request, builds, packed, present, services, groups: stack.groups, choices, selection })
}
