//! Says what has become of the addresses that a user has fixed.

use shoal_common::{Invalid, service::NetworkAttachment};
use shoal_state::{Service, State};
use std::net::IpAddr;

use super::Consequences;

/// An address that a service lacks is a warning. It is a refusal if the address is required, and the change is the cause.
pub(super) fn check(old: Option<&Service>, new: &Service, [before, after]: [&State; 2], found: &mut Consequences) {
    let name = &new.spec.name;
    for NetworkAttachment { network: id, fixed, aliases: _ } in &new.spec.networks {
        let Some(network) = after.networks.get(id).map(|it| it.name()) else { continue };
        let had = old.filter(|old| old.spec.networks.iter().any(|it| it.network == *id && it.fixed == *fixed));
        for ip in fixed.addresses() {
            let was_unmet = had.map(|old| before.unmet_address(old, *id, ip).is_some());
            match after.unmet_address(new, *id, ip) {
                None if was_unmet == Some(false) => {}
                None if new.vips.contains_key(id) => found.warnings.push(fixes_vip(new, network.as_str(), ip)),
                None => {}
                Some(unmet) if fixed.is_required && was_unmet != Some(true) => {
                    let why = format!("{name} cannot have this address on network {network}: {}", unmet.reason(name));
                    found.refusals.push(Invalid::because(if ip.is_ipv4() { "ip" } else { "ip6" }, ip, why));
                }
                Some(unmet) => found.warnings.push(unmet.described(name, network, ip)),
            }
        }
    }
}

/// Under Docker Compose, the container itself has the address.
fn fixes_vip(service: &Service, network: &str, ip: IpAddr) -> String {
    format!(
        "{ip} is the virtual IP of {} on network {network}; its tasks connect from other addresses, unless its endpoint mode \
         is dnsrr",
        service.spec.name
    )
}
