//! An element of the list of containers in Docker's API.

use serde::Serialize;
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::{EndpointSettings, MountPoint, PortBinding, for_api, row};
use crate::{Labels, is_default};

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    pub id: String,
    pub names: Vec<String>,
    pub image: String,
    #[serde(rename = "ImageID")]
    pub image_id: String,
    pub command: String,
    pub created: u64,
    pub ports: Vec<Port>,
    pub labels: Labels,
    pub state: String,
    pub status: String,
    pub host_config: SummaryHostConfig,
    pub network_settings: SummaryNetworks,
    pub mounts: Vec<MountPoint>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SummaryHostConfig {
    pub network_mode: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SummaryNetworks {
    pub networks: BTreeMap<String, EndpointSettings>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Port {
    /// A port that is exposed but not published has neither this field nor a public port.
    #[serde(rename = "IP", skip_serializing_if = "is_default")]
    pub ip: String,
    pub private_port: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub public_port: u32,
    pub r#type: String,
}

/// `described` has the details that only the container's host knows.
pub fn summary(c: &pb::Container, described: Option<&pb::Description>, now_ms: u64) -> Summary {
    let row = row(c, described, now_ms);
    let whole = for_api(c, described, None);
    let image = described.and_then(|described| described.image.as_ref()?.image.as_ref());
    // As in Docker, an argument with a space is quoted.
    let quoted = |word: &String| if word.contains(' ') { format!(" '{word}'") } else { format!(" {word}") };
    let command = if whole.path.is_empty() {
        row.command
    } else {
        whole.path + &String::from_iter(whole.args.iter().map(quoted))
    };
    Summary {
        id: whole.id,
        names: vec![whole.name],
        image: row.image,
        image_id: image.map(|image| image.id.clone()).unwrap_or_default(),
        command,
        created: c.created_ms / 1000,
        ports: whole.network_settings.ports.into_iter().flat_map(ports).collect(),
        labels: whole.config.labels,
        state: row.state,
        status: row.status,
        host_config: SummaryHostConfig { network_mode: whole.host_config.network_mode },
        network_settings: SummaryNetworks { networks: whole.network_settings.networks },
        mounts: whole.mounts,
    }
}

/// Returns one entry for each host address to which the port is bound.
fn ports((port, bindings): (String, Vec<PortBinding>)) -> Vec<Port> {
    let (number, protocol) = port.split_once('/').unwrap_or((&port, "tcp"));
    let at = |binding: PortBinding| Port {
        ip: binding.host_ip,
        private_port: number.parse().unwrap_or(0),
        public_port: binding.host_port.parse().unwrap_or(0),
        r#type: protocol.to_owned(),
    };
    if bindings.is_empty() { vec![at(PortBinding::default())] } else { bindings.into_iter().map(at).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn it_has_the_fields_that_dockers_clients_read() {
        let port = pb::PortSpec { host_port: 8000, container_port: 80, protocol: "tcp".into(), ..Default::default() };
        let spec = pb::RunSpec { name: "web".into(), stack: "host".into(), ..Default::default() };
        let status = pb::RunStatus { phase: "running".into(), since_ms: 1_000, ..Default::default() };
        let web = pb::Container {
            id: 9,
            spec: Some(spec),
            status: Some(status),
            ports: vec![port],
            created_ms: 5_500,
            ..Default::default()
        };
        let shown = json!(summary(&web, None, 11_000));
        assert_eq!((&shown["Names"], &shown["Created"]), (&json!(["/web"]), &json!(5)));
        assert_eq!((&shown["State"], &shown["Status"]), (&json!("running"), &json!("Up 10 seconds")));
        let ports = json!([
            { "IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8000, "Type": "tcp" },
            { "IP": "::", "PrivatePort": 80, "PublicPort": 8000, "Type": "tcp" },
        ]);
        assert_eq!(shown["Ports"], ports);
        assert_eq!(shown["HostConfig"]["NetworkMode"], "host");

        let spec = pb::RunSpec { stack: "own".into(), exposed: vec!["53/udp".into()], ..Default::default() };
        let shown = json!(summary(&pb::Container { spec: Some(spec), ports: Vec::new(), ..web }, None, 0));
        assert_eq!(shown["Ports"], json!([{ "PrivatePort": 53, "Type": "udp" }]));
    }
}
