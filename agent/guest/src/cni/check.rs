//! The command CHECK, in which the runtime sends back our answer to ADD.

use ipnet::IpNet;
use serde_json::Value;
use shoal_common::{Invalid, LinkName, MacAddr};

use crate::fields::Fields;

/// What `prevResult` says about the container's link. Other plugins of the list may have changed it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Previous {
    pub mac: Option<MacAddr>,
    pub addresses: Vec<IpNet>,
}

pub(super) fn previous(config: &Fields<'_>, link: &LinkName) -> Result<Previous, Invalid> {
    if config.get("prevResult").is_none() {
        return Err(config.invalid("prevResult", "the answer to ADD, which CHECK needs"));
    }
    let result = config.object("prevResult")?;
    let mut previous = Previous::default();
    let mut index = None;
    for (at, interface) in result.objects("interfaces")?.iter().enumerate() {
        // A link of the host has no sandbox, and may have the same name.
        if interface.text("name")? == Some(link.as_str()) && interface.text("sandbox")?.is_some() {
            index = Some(at as u64);
            previous.mac = interface.mac("mac")?;
        }
    }
    for ip in result.objects("ips")? {
        if index.is_some() && ip.get("interface").and_then(Value::as_u64) == index {
            let expected = "an IP address with the length of its prefix, such as 10.0.1.7/24";
            let address = ip.required("address", expected)?.parse();
            previous.addresses.push(address.map_err(|_| ip.invalid("address", expected))?);
        }
    }
    Ok(previous)
}
