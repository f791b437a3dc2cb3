//! `podman network create -d shoal`.

use serde_json::{Map, Value, json};
use shoal_common::{Invalid, Subnet};

use super::network;
use crate::fields::Fields;

/// A network of Podman that stands for one of Shoal's. Shoal's network exists already, and has its own settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Creation {
    /// The name of Shoal's network.
    pub network: String,
    /// Podman's network. Podman refuses an answer with another name, id or driver.
    podman: Map<String, Value>,
}

impl Creation {
    /// Refuses settings that would have no effect.
    pub(super) fn read(podman: &Fields<'_>) -> Result<Self, Invalid> {
        let is_set = |value: &Value| match value {
            Value::Null => false,
            Value::Bool(value) => *value,
            Value::Array(list) => !list.is_empty(),
            Value::Number(_) | Value::String(_) | Value::Object(_) => true,
        };
        let settings = ["subnets", "ipv6_enabled", "routes", "internal", "network_dns_servers", "network_interface"];
        if let Some(key) = settings.into_iter().find(|key| podman.get(key).is_some_and(is_set)) {
            return Err(podman.invalid(key, "no value, because this is a setting of Shoal's network"));
        }
        let ipam = podman.object("ipam_options")?;
        if ipam.text("driver")?.is_some_and(|driver| driver != "none") {
            return Err(ipam.invalid("driver", "none or no value, because Shoal's managers hand out the addresses"));
        }
        let options = podman.object("options")?;
        if let Some(key) = options.keys().find(|key| !["network", "socket"].contains(key)) {
            return Err(Invalid::new("options", key, "network=NAME or socket=PATH"));
        }
        Ok(Self { network: network(podman)?, podman: podman.to_map() })
    }

    /// What goes to standard output, if Shoal's network exists.
    pub fn answer(&self, subnets: &[Subnet]) -> String {
        let mut podman = self.podman.clone();
        // Without the subnets, Podman refuses `--ip`. With any other IPAM driver, Podman would choose addresses itself.
        let subnet = |subnet: &Subnet| json!({"subnet": subnet.net, "gateway": subnet.gateway});
        podman.insert("subnets".to_owned(), subnets.iter().map(subnet).collect());
        podman.insert("ipam_options".to_owned(), json!({"driver": "none"}));
        podman.insert("ipv6_enabled".to_owned(), subnets.iter().any(|subnet| subnet.gateway.is_ipv6()).into());
        // This turns off Podman's own resolver.
        podman.insert("dns_enabled".to_owned(), false.into());
        Value::Object(podman).to_string()
    }
}
