//! Turns a stack into the request that deploys it.

use shoal_common::{
    Invalid, NodeId, file::FileKind, limits::CHANGE_MAX_BYTES, network::NetworkSpec, policy::PolicyMode,
    service::Milestone,
};
use shoal_compose::{self as compose, Diagnostic, Loaded, Network, Position, Severity, Spanned};
use shoal_flags::{
    network::options,
    secret,
    service::{Spec, checked},
    units::KeyValue,
};
use shoal_proto::{convert, pb};
use std::collections::BTreeMap;

/// Reads the content of a secret or config.
pub(super) type Content<'a> = dyn Fn(&Spanned<compose::Payload>) -> Result<Vec<u8>, Diagnostic> + 'a;

/// A request whose services are not checked yet, because `up` first rewrites their mounts.
pub(super) struct Draft {
    request: pb::DeployStackRequest,
    pub(super) specs: Vec<Spec>,
    /// What works differently than the file says.
    pub(super) notes: Vec<Diagnostic>,
    pub(super) wrong: Vec<Diagnostic>,
}

impl Draft {
    pub(super) fn checked(
        mut self,
        loaded: &Loaded,
        stack: &compose::Stack,
    ) -> Result<pb::DeployStackRequest, Vec<Diagnostic>> {
        for spec in self.specs {
            let service = &stack.project.services[spec.name.as_str()];
            match checked(spec) {
                Ok(spec) => self.request.services.push(spec.into()),
                Err(invalid) => self.wrong.push(loaded.refusal(service, invalid)),
            }
        }
        if self.wrong.is_empty() { Ok(self.request) } else { Err(self.wrong) }
    }
}

/// Builds the request, and also returns notes on what works differently than the file says.
pub(super) fn deployment(
    loaded: &Loaded,
    stack: &compose::Stack,
    content: &Content<'_>,
) -> Result<(pb::DeployStackRequest, Vec<Diagnostic>), Vec<Diagnostic>> {
    let mut draft = draft(stack, content);
    let notes = std::mem::take(&mut draft.notes);
    Ok((draft.checked(loaded, stack)?, notes))
}

/// External objects exist already, so the request has only their names.
pub(super) fn draft(stack: &compose::Stack, content: &Content<'_>) -> Draft {
    let (project, mut wrong, mut notes) = (&stack.project, Vec::new(), Vec::new());
    let mut request =
        pb::DeployStackRequest { name: stack.name.clone(), revision: shoal_proto::SPEC_REVISION, ..Default::default() };
    for (name, network) in project.networks.iter().filter(|(_, network)| !network.external) {
        match network_spec(name, network, &mut notes) {
            Ok(spec) => request.networks.push(spec),
            Err(why) => wrong.push(why),
        }
    }
    for (name, network, mode) in project.networks.iter().filter_map(|(name, it)| Some((name, it, it.policy.as_ref()?)))
    {
        match mode.parse::<PolicyMode>() {
            Ok(_) if network.external => {
                let advice = format!("use 'shoal network update --policy {} {name}'", mode.value);
                wrong.push(refused(
                    &mode.at,
                    format!("{name} is external, so the stack cannot set its policy"),
                    &advice,
                ));
            }
            Ok(mode) => drop(request.policies.insert(name.clone(), mode.to_string())),
            Err(why) => wrong.push(refused(&mode.at, format!("{:?} is not a valid policy", why.value), &why.reason)),
        }
    }
    let mut bytes = 0;
    for (kind, files) in [(FileKind::Secret, &project.secrets), (FileKind::Config, &project.configs)] {
        for (name, file) in files.iter().filter(|(_, file)| !file.external) {
            match content(file) {
                Ok(content) => {
                    let driver = file.template_driver.as_ref();
                    if let Some((driver, Err(why))) = driver.map(|driver| (driver, secret::template(&content))) {
                        wrong.push(refused(&driver.at, format!("{name} is no template: {why}"), "change its content"));
                    }
                    bytes += content.len();
                    if bytes > CHANGE_MAX_BYTES && bytes - content.len() <= CHANGE_MAX_BYTES {
                        let problem = format!(
                            "with {name}, secrets and configs have {bytes} bytes, and the limit is {CHANGE_MAX_BYTES}"
                        );
                        wrong.push(refused(&file.at, problem, "create some beforehand, and call them external"));
                    }
                    request.files.push(pb::StackFile {
                        kind: kind.to_string(),
                        name: name.clone(),
                        labels: file.labels.clone(),
                        content,
                        template: driver.is_some(),
                    });
                }
                Err(why) => wrong.push(why),
            }
        }
    }
    let mut specs = Vec::new();
    for (name, service) in &project.services {
        request.dependencies.extend(service.depends_on.iter().map(|(on, dependency)| pb::Dependency {
            service: name.clone(),
            on: on.clone(),
            until: until(dependency.condition).to_string(),
        }));
        match stack.spec(name, service) {
            Ok((spec, said)) => {
                notes.extend(said);
                specs.push(spec);
            }
            Err(why) => wrong.push(why),
        }
    }
    for group in &stack.groups {
        let members = group.members.iter().map(|it| specs.iter().find(|spec| spec.name.as_str() == it.name).cloned());
        wrong.extend(members.collect::<Option<_>>().and_then(|members| group.fold(members).err()));
    }
    Draft { request, specs, notes, wrong }
}

fn until(condition: compose::Condition) -> Milestone {
    match condition {
        compose::Condition::Started => Milestone::Started,
        compose::Condition::Healthy => Milestone::Healthy,
        compose::Condition::Completed => Milestone::Completed,
    }
}

pub(super) fn refused(at: &Position, problem: impl Into<String>, advice: impl Into<String>) -> Diagnostic {
    Diagnostic { at: at.clone(), severity: Severity::Error, problem: problem.into(), advice: advice.into(), more: 0 }
}

fn values(map: &BTreeMap<String, Spanned<String>>) -> BTreeMap<String, String> {
    map.iter().map(|(key, value)| (key.clone(), value.value.clone())).collect()
}

fn network_spec(
    name: &str,
    network: &Spanned<Network>,
    notes: &mut Vec<Diagnostic>,
) -> Result<pb::NetworkSpec, Diagnostic> {
    let mut driver = network.driver.as_ref().map_or("overlay", |driver| driver.value.as_str());
    let mut given: Vec<KeyValue> =
        values(&network.driver_opts).into_iter().map(|(key, value)| KeyValue { key, value }).collect();
    if let Some(bridge) = network.driver.as_ref().filter(|_| driver == "bridge") {
        // In Compose, `bridge` only names the default. Its other options affect isolation, so they stay errors.
        let is_cosmetic = |option: &KeyValue| option.key == "com.docker.network.bridge.name";
        let advice = match given.iter().any(is_cosmetic) {
            true => "a bridge exists on one host only; the option com.docker.network.bridge.name has no effect",
            false => "a bridge exists on one host only; leave out `driver` to say so",
        };
        given.retain(|option| !is_cosmetic(option));
        let problem = "a bridge network becomes an overlay";
        notes.push(Diagnostic { severity: Severity::Note, ..refused(&bridge.at, problem, advice) });
        driver = "overlay";
    }
    let options = options(driver, "", &given).map_err(|why| refused(&network.at, why.message, "see `driver_opts`"))?;
    let pool = |pool: &Spanned<shoal_compose::Pool>| pb::SubnetSpec {
        subnet: text(&pool.subnet),
        gateway: text(&pool.gateway),
        ip_range: text(&pool.ip_range),
        aux_addresses: values(&pool.aux_addresses),
    };
    let subnets: Vec<pb::SubnetSpec> =
        network.ipam.config.iter().map(pool).filter(|pool| !pool.subnet.is_empty()).collect();
    let spec = pb::NetworkSpec {
        name: name.to_owned(),
        driver: driver.to_owned(),
        ipv6: network.enable_ipv6.as_ref().is_some_and(|on| on.value)
            || subnets.iter().any(|pool| pool.subnet.contains(':')),
        subnets,
        internal: network.internal,
        attachable: network.attachable,
        mtu: options.mtu,
        macvlan: options.macvlan,
        labels: network.labels.clone(),
        encrypted: options.encrypted,
        host_access: options.host_access,
        hosts: network.hosts.clone(),
        spared: network.spared.iter().take(NetworkSpec::MAX_LISTED).map(ToString::to_string).collect(),
        ..Default::default()
    };
    // Only a bridge network names a node, so any node id will do for this check.
    convert::network_spec(spec.clone(), |_| Ok::<_, Invalid>(NodeId(1)))
        .map_err(|why| refused(&network.at, why.to_string(), "change this network"))?;
    Ok(spec)
}

fn text(value: &Option<Spanned<String>>) -> String {
    value.as_ref().map(|value| value.value.clone()).unwrap_or_default()
}
