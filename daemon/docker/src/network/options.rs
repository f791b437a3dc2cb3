//! The options of a network's driver, as `--opt`, stack files and Docker's API name them.

use shoal_common::Invalid;
use shoal_proto::pb;

const BRIDGE: &str = "com.docker.network.bridge.";

#[derive(Debug)]
pub struct DriverOptions {
    pub mtu: u32,
    pub encrypted: Option<bool>,
    pub host_access: bool,
    pub bridge: Option<pb::BridgeOptions>,
    pub macvlan: Option<pb::MacvlanOptions>,
}

impl DriverOptions {
    pub(crate) const MTU: &str = "com.docker.network.driver.mtu";

    /// `node` is the host of a bridge. An error names the option's key as its field.
    pub fn read<'a>(
        driver: &str,
        node: &str,
        options: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> Result<Self, Invalid> {
        let mut out = Self {
            mtu: 0,
            encrypted: None,
            host_access: false,
            bridge: (driver == "bridge").then(|| pb::BridgeOptions { node: node.to_owned(), ..Default::default() }),
            macvlan: (driver == "macvlan").then(pb::MacvlanOptions::default),
        };
        for (key, value) in options {
            let bad = |expected: &str| Invalid::new(key, value, expected);
            let yes = || match value.as_str() {
                "" if key == "host-access" => Ok(true),
                "true" | "1" => Ok(true),
                "false" | "0" => Ok(false),
                // Docker encrypts whatever the value is. One that seems to say the opposite is refused.
                text if key == "encrypted" && !["false", "no", "off"].contains(&text.to_lowercase().as_str()) => {
                    Ok(true)
                }
                _ => Err(bad("true or false")),
            };
            match (key.as_str(), &mut out) {
                ("mtu" | Self::MTU, out) => {
                    out.mtu =
                        value.parse().ok().filter(|n| *n > 0).ok_or_else(|| bad("a number from 1280 to 65535"))?;
                }
                ("encrypted", out) if driver == "overlay" => out.encrypted = Some(yes()?),
                ("host-access", out) if driver == "overlay" => out.host_access = yes()?,
                ("parent", Self { macvlan: Some(macvlan), .. }) => value.clone_into(&mut macvlan.parent),
                ("macvlan_mode", Self { macvlan: Some(macvlan), .. }) => value.clone_into(&mut macvlan.mode),
                (key, Self { macvlan: Some(macvlan), .. }) if key.starts_with("parent@") => {
                    macvlan.parents.insert(key["parent@".len()..].to_owned(), value.clone());
                }
                (key, Self { bridge: Some(bridge), .. }) => match key.strip_prefix(BRIDGE).unwrap_or_default() {
                    "name" => value.clone_into(&mut bridge.link),
                    "enable_icc" => bridge.no_icc = !yes()?,
                    "enable_ip_masquerade" => bridge.no_masquerade = !yes()?,
                    "host_binding_ipv4" => value.clone_into(&mut bridge.host_binding),
                    _ => return Err(bad(&known(driver))),
                },
                _ => return Err(bad(&known(driver))),
            }
        }
        Ok(out)
    }
}

fn known(driver: &str) -> String {
    let known = match driver {
        "bridge" => "mtu, com.docker.network.bridge.name, .enable_icc, .enable_ip_masquerade or .host_binding_ipv4",
        "macvlan" => "mtu, parent, parent@HOST or macvlan_mode",
        _ => "mtu, encrypted or host-access",
    };
    format!("an option of {driver} networks: {known}")
}
