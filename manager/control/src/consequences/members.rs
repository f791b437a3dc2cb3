//! Refuses to move a member of a group to another service without its data.
//!
//! A volume without a name belongs to a slot, and follows only a rename. When a service splits, or two merge, there is none.

use shoal_common::{
    Invalid, Name,
    service::{ServiceSpec, service_name},
    setting::{DISPOSABLE, GIVES_UP},
    unnamed::TaskPath,
};
use shoal_state::{Claim, Data, Service, State};

use super::storage::{how_to_keep, is_mounted};

/// Whether the claimed data goes to another service with a member that leaves this group. [`left_unnamed`] judges a volume
/// without a name.
pub(super) fn takes_along(claim: &Claim, data: &Data, old: &ServiceSpec, new: &Service, after: &State) -> bool {
    let Some(owner) = new.owner.as_ref().filter(|_| old.is_group()) else { return false };
    let mut others = after.services_of_stack(&owner.stack).filter(|it| it.id != new.id && it.spec.name != old.name);
    others.any(|other| match TaskPath::of_source(&claim.source) {
        Some(at) => old.member_at(&at).is_some_and(|it| other.spec.has_member(&it)),
        None => other.spec.members().any(|(it, _)| old.has_member(&it)) && is_mounted(claim, data, &other.spec),
    })
}

/// The members that stay in a group, have written to the claimed data, and no longer mount it. Another member may.
pub(super) fn dropping(claim: &Claim, old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let mounts = |spec: &ServiceSpec, member: &str, only_written: bool| {
        let mut mounts = spec.container_of(&spec.path_of_member(member, "/")?)?.mounts.iter();
        Some(mounts.any(|it| it.claimed_source() == Some(&claim.source) && !(only_written && it.read_only)))
    };
    let drops = |member: &str| (mounts(old, member, true), mounts(new, member, false)) == (Some(true), Some(false));
    old.members().map(|(member, _)| member).filter(|member| old.is_group() && drops(member)).collect()
}

/// `wanted` are the services of the file that may have got a member of `old`.
pub(super) fn left_unnamed(old: &Service, wanted: &[&Service], before: &State) -> Option<Invalid> {
    let others = Vec::from_iter(wanted.iter().filter(|it| it.id != old.id && !it.renamed_from.contains(&old.id)));
    others.first()?;
    let name = &old.spec.name;
    let claims = before.claims_of_service(name).filter(|it| it.counts_for(&old.spec));
    let written = Vec::from_iter(claims.filter_map(|it| Some((TaskPath::of_source(&it.source)?, it.data.as_ref()?))));
    let stop = format!("'shoal service scale {name}=0'");
    // A program may write its first file as it ends.
    let unwritten = before.unwritten(old).into_iter().map(|(_, at, _)| at);
    let runs = before.tasks_of_service(old.id).any(|it| it.node.is_some() && !it.status.state.is_terminal());
    written.iter().map(|(at, _)| at.clone()).chain(unwritten).find_map(|at| {
        let (member, path) = (old.spec.member_at(&at)?, at.path());
        let (new, there) = others.iter().find_map(|it| Some((&it.spec, it.spec.path_of_member(&member, path)?)))?;
        let container = new.container_of(&there)?;
        let mount = container.mounts.iter().find(|it| at.is_at(&it.target));
        let volumes = Vec::from_iter(written.iter().filter(|it| it.0 == at).map(|(_, data)| data.storage.as_str()));
        let keep = match volumes[..] {
            _ if mount.is_some_and(|it| it.volume.anywhere) => return None,
            [] if !there.is_kept_in(container) => return None,
            [] => format!("mount a named volume at {path}"),
            [volume] if mount.is_some_and(|it| it.claimed_source() == Some(volume)) => {
                runs.then(|| format!("first run {stop}, so that the two do not write at once"))?
            }
            [volume] => format!(
                "run {stop}, and mount a volume at {path} that the file defines as '{{external: true, name: {volume}}}'"
            ),
            _ => "leave it where it is, because each replica has its own".to_owned(),
        };
        let why = format!(
            "{member} would change its service, and could lose its data in {path}. To keep the data, {keep}. If it may be \
             lost, give that member '{}: [{path}]'",
            DISPOSABLE.key()
        );
        Some(Invalid::because("service", &new.name, why))
    })
}

/// Refuses a new service with a member whose data a removed service of another name has. Only a rename hands that over.
pub(super) fn left_with_removed(stack: &Name, new: &Service, before: &State, after: &State) -> Option<Invalid> {
    let spec = &new.spec;
    let is_removed = |name: &Name| *name != spec.name && before.services.named(name.as_str()).is_none();
    let mut claims = before.claims.values().filter(|it| it.was_written == Some(true) && it.data.is_some());
    claims.find_map(|claim| {
        let name = Some(&claim.of.service).filter(|it| is_removed(it) && after.stack_of_name(it.as_str()) == Some(stack))?;
        let at = TaskPath::of_source(&claim.source)?;
        let member = at.sidecar.as_ref().map_or_else(|| name.to_string(), |it| service_name(stack.as_str(), it.as_str()));
        let (there, path) = (spec.path_of_member(&member, at.path())?, at.path());
        let is_settled = !there.is_kept_in(spec.container_of(&there)?)
            || GIVES_UP.items(&spec.labels).any(|it| at.is_at(it))
            || after.claims_of_service(&spec.name).any(|it| it.source == there.source());
        let why = format!(
            "{member} would start without the data that it had in {path} as a part of the removed service {name}. {}. Or \
             deploy the earlier file, and then this one with --prune. To go on without it, give that member '{}: [{path}]'",
            how_to_keep(claim, claim.data.as_ref()?)?,
            GIVES_UP.key()
        );
        (!is_settled).then(|| Invalid::because("service", &spec.name, why))
    })
}
