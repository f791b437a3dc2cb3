//! Refuses services that would exhaust managers or hosts. A service that already exceeds a limit may still shrink.

use prost::Message as _;
use shoal_common::{
    Invalid,
    limits::{ARGUMENT_MAX_BYTES, SERVICE_MAX_BYTES, tasks_max},
    service::{ContainerSpec, Mode, ServiceSpec},
};
use shoal_proto::pb;
use shoal_state::State;

use super::caller::CallerState;

/// Checks the size of a spec. `before` is the current spec of the same service.
pub(super) fn check_size(state: &State, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Result<(), Invalid> {
    if let Some((field, name, bytes)) = spec.containers().find_map(too_long)
        && before.is_none_or(|before| before.containers().find_map(too_long).is_none())
    {
        let expected =
            format!("at most {ARGUMENT_MAX_BYTES} bytes (a limit of Linux), but it has {bytes}; use a config");
        return Err(Invalid::new(field, name, expected));
    }
    let each = |spec: &ServiceSpec| pb::ServiceSpec::from(spec.clone()).encoded_len();
    let (count, bytes) = (tasks(state, spec), each(spec));
    let before = || before.map_or(0, |before| tasks(state, before) * each(before));
    if count * bytes > SERVICE_MAX_BYTES && count * bytes > before() {
        let expected = format!(
            "at most {} tasks with a spec of {bytes} bytes: the limit for all tasks of a service is {} MiB; move large \
             values into a config",
            SERVICE_MAX_BYTES / bytes,
            SERVICE_MAX_BYTES >> 20
        );
        return Err(Invalid::new("replicas", count, expected));
    }
    Ok(())
}

/// Refuses these specs if the cluster would have too many tasks with them. A spec replaces the service of the same name.
pub(super) fn check_count<'a>(
    state: &CallerState,
    specs: impl Iterator<Item = &'a ServiceSpec>,
) -> Result<(), Invalid> {
    let (mut wanted, mut replaced) = (0, 0);
    for spec in specs {
        wanted += tasks(state, spec);
        replaced += state.find_service(spec.name.as_str()).map_or(0, |old| tasks(state, &old.spec));
    }
    if wanted <= replaced {
        return Ok(());
    }
    let all: usize = state.whole().services.values().map(|service| tasks(state, &service.spec)).sum();
    let others = all.saturating_sub(replaced);
    let most = tasks_max(state.nodes.len());
    if others + wanted > most {
        let expected = format!("at most {most} tasks in the whole cluster, of which other services have {others}");
        return Err(Invalid::new("replicas", wanted, expected));
    }
    Ok(())
}

/// How many tasks a spec counts for. A global service counts one for every host, whatever its constraints are.
fn tasks(state: &State, spec: &ServiceSpec) -> usize {
    match spec.mode {
        Mode::Replicated { replicas } => replicas as usize,
        Mode::Global => state.nodes.len(),
    }
}

/// Finds the first argument or variable that is too long for execve(2). Returns its field, its name or position, and
/// its size.
fn too_long(container: &ContainerSpec) -> Option<(&'static str, String, usize)> {
    let variables = container.env.iter().map(|(name, value)| ("env", name.as_str(), name.len() + 1 + value.len()));
    let words = container.entrypoint.iter().flatten().chain(&container.args);
    let mut all = variables.chain(words.map(|word| ("args", word.as_str(), word.len())));
    let (field, name, bytes) = all.find(|(.., bytes)| *bytes > ARGUMENT_MAX_BYTES)?;
    Some((field, name.chars().take(40).collect(), bytes))
}
