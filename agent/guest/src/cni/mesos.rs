//! What a task of Mesos asks for: its `NetworkInfo` (`include/mesos/mesos.proto`), which arrives in `args`.

use shoal_common::{Invalid, LinkName, port::PortSpec};

use crate::{addresses::Addresses, fields::Fields, ports::ports};

#[derive(Debug, Default)]
pub(super) struct NetworkInfo<'a> {
    /// Mesos sends no name. The user of a framework can choose one with the label `shoal.name`.
    pub(super) name: Option<&'a str>,
    pub(super) addresses: Addresses,
    pub(super) ports: Vec<PortSpec>,
    /// Mesos adds all links of a container at once. The first one is to get the default route, so the others wait for it.
    pub(super) after: Option<LinkName>,
    /// Whether Mesos has sent the request.
    pub(super) is_present: bool,
}

pub(super) fn network_info<'a>(config: &Fields<'a>, link: &LinkName) -> Result<NetworkInfo<'a>, Invalid> {
    let args = config.object("args")?;
    if args.get(MESOS).is_none() {
        return Ok(NetworkInfo::default());
    }
    let info = args.object(MESOS)?.object("network_info")?;
    let mut name = None;
    for label in info.object("labels")?.objects("labels")? {
        if label.text("key")? == Some("shoal.name") {
            name = name.or(label.text("value")?);
        }
    }
    let (mut addresses, mut protocols) = (Vec::new(), Vec::new());
    for asked in info.objects("ip_addresses")? {
        let address = asked.text("ip_address")?;
        let is_v6 = address.map_or(asked.text("protocol")? == Some("IPv6"), |it| it.contains(':'));
        if protocols.contains(&is_v6) {
            return Err(info.invalid("ip_addresses", "at most one IPv4 and one IPv6 address"));
        }
        protocols.push(is_v6);
        addresses.extend(address);
        asked.refuse_unread(&[])?;
    }
    let (addresses, ports) = (Addresses::read(&info.path("ip_addresses"), addresses)?, ports(&info, "port_mappings")?);
    // The name is that of the configuration.
    info.refuse_unread(&["name"])?;
    Ok(NetworkInfo {
        name,
        addresses,
        ports,
        after: "eth0".parse().ok().filter(|first| first != link),
        is_present: true,
    })
}

const MESOS: &str = "org.apache.mesos";
