//! The file in `/etc/cni/net.d` that gives a runtime one of Shoal's networks.

use serde::Serialize;

use super::Version;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Conflist<'a> {
    /// An old runtime reads only this field, and refuses a version that it does not know.
    cni_version: &'a str,
    /// A newer runtime chooses the latest version in this list that it knows.
    cni_versions: [&'a str; 2],
    name: &'a str,
    plugins: [Plugin<'a>; 1],
}

#[derive(Serialize)]
struct Plugin<'a> {
    r#type: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    socket: Option<&'a str>,
    capabilities: Capabilities,
}

/// What the runtime is to send in `runtimeConfig`. Not `dns`: Shoal's resolver has its own upstream servers.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Capabilities {
    aliases: bool,
    /// Without this capability, a runtime would hide a bandwidth limit from us, and we could not refuse it.
    bandwidth: bool,
    ips: bool,
    mac: bool,
    port_mappings: bool,
}

/// The text of a `.conflist` file whose only plugin is Shoal's. The runtime calls the network `name`, and Shoal calls
/// it `network`. `socket` is `None` if the daemon listens at the default path.
pub fn conflist(name: &str, network: &str, socket: Option<&str>) -> String {
    let plugin = Plugin {
        r#type: "shoal",
        network: Some(network).filter(|network| *network != name),
        socket,
        capabilities: Capabilities { aliases: true, bandwidth: true, ips: true, mac: true, port_mappings: true },
    };
    let cni_versions = [Version::V1_0_0, Version::V1_1_0].map(Version::as_str);
    let list = Conflist { cni_version: cni_versions[0], cni_versions, name, plugins: [plugin] };
    serde_json::to_string_pretty(&list).expect("text and booleans have a form in JSON")
}
