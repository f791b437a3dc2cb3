//! The services that get new tasks although their file is unchanged, and the scale that flags give them.

use shoal_client::Client;
use shoal_common::service::Mode;
use shoal_common::service::service_name;
use shoal_compose::Stack;
use shoal_flags::{args::stack::Up, service::Spec};
use shoal_proto::pb;

use super::loaded;
use crate::{
    failure::{Exit, Failure},
    out,
};

pub(super) fn scale(specs: &mut [Spec], stack: &Stack, a: &Up) -> Result<(), Failure> {
    for (key, replicas) in &a.of_compose.scale {
        let spec = specs.iter_mut().find(|it| it.name.as_str() == service_name(&stack.name, key));
        match spec.map(|it| &mut it.mode) {
            Some(mode @ Mode::Replicated { .. }) => *mode = Mode::Replicated { replicas: *replicas },
            Some(Mode::Global) => return Err(Failure::usage(format!("--scale: {key} is a global service"))),
            None => {
                return Err(Failure::new(
                    Exit::NotFound,
                    format!("--scale: the project {} has no service {key}", stack.name),
                ));
            }
        }
    }
    Ok(())
}

/// Names the services that the flags choose. `claims` are those of the cluster.
pub(super) fn by_flags(request: &mut pb::DeployStackRequest, a: &Up, claims: &[pb::Claim]) {
    let flags = &a.of_compose;
    for spec in request.services.iter().filter(|it| it.job.iter().all(|job| job.schedule.is_empty())) {
        let is_named =
            a.services.is_empty() || a.services.iter().any(|key| service_name(&request.name, key) == spec.name);
        // The volumes that a slot keeps without a name are named after it.
        let has_unnamed = || {
            claims.iter().any(|it| {
                it.volume.starts_with(&format!("{}.", spec.name)) && it.slot.starts_with(&format!("{}.", spec.name))
            })
        };
        let is_chosen = match is_named {
            true => flags.force_recreate || (flags.renew_anon_volumes && has_unnamed()),
            false => flags.always_recreate_deps,
        };
        request.recreated.extend(is_chosen.then(|| spec.name.clone()));
        request.renewed.extend((is_chosen && is_named && flags.renew_anon_volumes).then(|| spec.name.clone()));
    }
    if flags.renew_anon_volumes && request.renewed.is_empty() {
        out::note("warning: -V renews nothing, because no host has reported a write to an anonymous volume");
    }
}

/// Adds the services whose images have been loaded again.
pub(super) async fn loaded_again(client: &Client, request: &mut pb::DeployStackRequest, present: &[pb::Service]) {
    for name in loaded::outdated(client, request, present).await {
        out::note(format!("the image of {name} has been loaded again, so its tasks are replaced"));
        request.recreated.push(name);
    }
}
