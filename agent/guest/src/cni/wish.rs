//! ADD: what the configuration and the environment say about a container.
//!
//! A value can come from three places. `runtimeConfig` has what the runtime was asked to send, `args` what it adds by
//! itself, and `CNI_ARGS` is the oldest form. The first one that has a value counts.

use serde_json::Value;
use shoal_common::Invalid;

use super::{Code, Environment, Failure, ipam, mesos, network::network};
use crate::{Wish, addresses::Addresses, fields::Fields, names::names, ports::ports};

/// The keys of `runtimeConfig` that ask nothing of a link. The managers choose the subnet, the runtime writes `resolv.conf`, and
/// the others describe the container.
const IGNORED: [&str; 4] = ["ipRanges", "dns", "cgroupPath", "io.kubernetes."];

pub(super) fn wish(environment: &Environment, config: &Fields<'_>) -> Result<Wish, Failure> {
    let (container, link, netns) = (environment.container()?, environment.link()?, environment.netns()?);
    if config.get("prevResult").is_some() && !ipam::is_meant(config)? {
        let expected = "nothing: Shoal's plugin creates the link, so it has to be the first one of its list";
        return Err(Failure::new(Code::Unsupported, config.invalid("prevResult", expected)));
    }
    let runtime = config.object("runtimeConfig")?;
    refuse_limits(&runtime.object("bandwidth")?)?;
    let args = config.object("args")?.object("cni")?;

    let ips = |fields: &Fields<'_>| Addresses::read(&fields.path("ips"), fields.texts("ips")?);
    let mesos = mesos::network_info(config, &link)?;
    let addresses = ips(&runtime)?.or(ips(&args)?).or(mesos.addresses).or(environment.addresses()?);

    let name = [environment.arg("K8S_POD_NAME"), mesos.name];
    let aliases = aliases(&runtime, config.text("name")?.unwrap_or_default())?;
    let only_addresses = ipam::is_meant(config)?;
    let wish = Wish {
        network: if only_addresses { ipam::network(config)? } else { network(config)? },
        container,
        link,
        netns,
        names: names(name.into_iter().flatten().chain(aliases)),
        v4: addresses.v4,
        v6: addresses.v6,
        mac: runtime.mac("mac")?.or(args.mac("mac")?).or(environment.mac()?),
        // If another plugin creates the link, publishing ports is the job of a further plugin.
        ports: if only_addresses { Vec::new() } else { [ports(&runtime, "portMappings")?, mesos.ports].concat() },
        only_addresses,
        after: mesos.after.filter(|_| !only_addresses),
        is_only_try: mesos.is_present,
    };
    // The other fields are then for that plugin too.
    if !only_addresses {
        runtime.refuse_unread(&IGNORED)?;
        args.refuse_unread(&["labels"])?;
    }
    Ok(wish)
}

/// Refuses bandwidth limits, because Shoal would not enforce them. Burst sizes are accepted: containerd always sends
/// them, and they limit nothing without a rate.
fn refuse_limits(bandwidth: &Fields<'_>) -> Result<(), Failure> {
    let is_zero = |rate: &Value| rate.as_f64() == Some(0.0);
    match ["ingressRate", "egressRate"].into_iter().find(|key| bandwidth.get(key).is_some_and(|rate| !is_zero(rate))) {
        Some(key) => {
            let expected = "0 or nothing, because Shoal does not limit the bandwidth of containers";
            Err(Failure::new(Code::Unsupported, bandwidth.invalid(key, expected)))
        }
        None => Ok(()),
    }
}

/// The container's aliases. Podman and CRI-O send one list per network, keyed by its `name`. Others send a single list.
fn aliases<'a>(runtime: &Fields<'a>, name: &str) -> Result<Vec<&'a str>, Invalid> {
    match runtime.get("aliases") {
        Some(Value::Object(_)) => runtime.object("aliases")?.texts(name),
        _ => runtime.texts("aliases"),
    }
}
