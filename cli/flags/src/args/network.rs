//! `network …`.

use clap::{Args, Subcommand};
use ipnet::IpNet;
use shoal_common::{Mtu, Name};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{Format, Rows, container::On};
use crate::units::{KeyValue, ip, ip4, ip6, key_value, subnet};

#[derive(Debug, Subcommand)]
pub enum Network {
    /// Create a network
    Create(Create),
    /// List the networks of the cluster and of this host
    #[command(visible_alias = "list")]
    Ls(Ls),
    /// Change a network while it is in use
    Update(Update),
    /// Connect a running or stopped container to a network
    Connect(Connect),
    /// Disconnect a running or stopped container from a network
    Disconnect(Disconnect),
    /// Show the configuration with which another container runtime on this host can use the network
    Export(Export),
    /// Remove all unused networks
    Prune(Prune),
    /// Show all details of networks
    Inspect(Inspect),
    /// Remove networks
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(Debug, Args)]
pub struct Create {
    /// bridge (on one host), overlay or macvlan (on the whole cluster)
    #[arg(short, long, default_value = "bridge")]
    pub driver: String,
    /// Subnet, such as 10.0.1.0/24 or fd00:1::/64; repeatable, one per address family
    #[arg(long, value_parser = subnet)]
    pub subnet: Vec<IpNet>,
    /// Gateway of the subnet that contains it (default: the subnet's first address); repeatable
    #[arg(long, value_name = "ADDRESS", value_parser = ip)]
    pub gateway: Vec<IpAddr>,
    /// Assign addresses only from this part of the subnet; repeatable
    #[arg(long, value_name = "SUBNET", value_parser = subnet)]
    pub ip_range: Vec<IpNet>,
    /// Address that is never assigned to a container; repeatable
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = key_value)]
    pub aux_address: Vec<KeyValue>,
    /// Add an IPv6 subnet
    #[arg(long)]
    pub ipv6: bool,
    /// Allow standalone containers to join
    #[arg(long)]
    pub attachable: bool,
    /// Allow no connections to the outside
    #[arg(long)]
    pub internal: bool,
    /// Allow the subnet to overlap another network's; no container can be on both networks
    #[arg(long)]
    pub allow_overlap: bool,
    /// A name that the network's containers resolve to a machine outside; repeatable
    #[arg(long, value_name = "NAME=ADDRESS")]
    pub host_add: Vec<String>,
    /// Label: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value)]
    pub label: Vec<KeyValue>,
    /// Driver option. All drivers: mtu=BYTES. overlay: encrypted, host-access. macvlan: parent=LINK,
    /// parent@HOST=LINK, macvlan_mode=MODE. bridge: com.docker.network.bridge.name, .enable_icc, .enable_ip_masquerade,
    /// .host_binding_ipv4; repeatable
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub opt: Vec<KeyValue>,
    /// Network policy of an overlay: open (the default), learn or enforce, as in 'network update'
    #[arg(long, value_name = "MODE")]
    pub policy: Option<shoal_common::policy::PolicyMode>,
    /// Must match the scope of the driver
    #[arg(long, value_parser = ["swarm", "global", "cluster", "local"], hide = true)]
    pub scope: Option<String>,
    /// Host of a bridge, by name or id (default: the host of the daemon)
    #[arg(long, default_value = "", hide_default_value = true)]
    pub node: String,
    pub name: String,
}

#[derive(Debug, Args)]
pub struct Export {
    /// cni: Kubernetes, containerd, CRI-O, Podman 4, Mesos. podman: Podman 5. docker: Docker Engine
    #[arg(value_parser = ["cni", "podman", "docker"])]
    pub runtime: String,
    /// Name or id
    pub network: String,
    /// Also install it on this host
    #[arg(long)]
    pub write: bool,
}

#[derive(Debug, Args)]
pub struct Inspect {
    /// Names or ids
    #[arg(required = true, value_name = "NETWORK")]
    pub networks: Vec<String>,
    /// Accepted for compatibility with Docker: inspect always shows everything
    #[arg(short, long)]
    pub verbose: bool,
    #[command(flatten)]
    pub format: Format,
    #[command(flatten)]
    pub on: On,
}

#[derive(Debug, Args)]
pub struct Ls {
    #[command(flatten)]
    pub on: On,
    #[command(flatten)]
    pub rows: Rows,
}

#[derive(Debug, Args)]
pub struct Prune {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Remove only what matches: until=24h (created before), label=KEY[=VALUE] or label!=KEY[=VALUE]; repeatable
    #[arg(long, value_parser = key_value)]
    pub filter: Vec<KeyValue>,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Ignore networks that do not exist
    #[arg(short, long)]
    pub force: bool,
    #[command(flatten)]
    pub on: On,
    /// Names or ids
    #[arg(required = true, value_name = "NETWORK")]
    pub networks: Vec<String>,
}

/// `network update`.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true)))]
pub struct Update {
    /// open (allow all connections), learn (allow all, and record them for 'policy suggest'), or enforce (drop all that
    /// no service allows with --allow-from or --allow-to)
    #[arg(long, value_name = "MODE", group = "change")]
    pub policy: Option<shoal_common::policy::PolicyMode>,
    /// Let each host with containers on the network reach all of its addresses; =false ends that
    #[arg(long, value_name = "BOOL", group = "change", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub host_access: Option<bool>,
    /// Allow standalone containers to join; =false ends that
    #[arg(long, value_name = "BOOL", group = "change", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub attachable: Option<bool>,
    /// Whether an overlay insists on encryption, so that the cluster cannot be made plain; =false ends that
    #[arg(long, value_name = "BOOL", group = "change", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub encrypted: Option<bool>,
    /// MTU of an overlay, from 1280 to 65535; 0 derives it from the links of the hosts
    #[arg(long, value_name = "BYTES", value_parser = mtu, group = "change")]
    pub mtu: Option<u32>,
    /// Let an overlay grow to this IPv4 subnet, which must contain the present one
    #[arg(long, value_parser = subnet, group = "change")]
    pub subnet: Option<IpNet>,
    /// A name that the network's containers resolve to a machine outside; repeatable
    #[arg(long, value_name = "NAME=ADDRESS", group = "change")]
    pub host_add: Vec<String>,
    /// Such a name to remove; repeatable
    #[arg(long, value_name = "NAME", group = "change")]
    pub host_rm: Vec<String>,
    /// Label to add: KEY or KEY=VALUE; repeatable
    #[arg(long, value_parser = key_value, group = "change")]
    pub label_add: Vec<KeyValue>,
    /// Label to remove: KEY; repeatable
    #[arg(long, group = "change")]
    pub label_rm: Vec<String>,
    /// Name or id
    pub network: String,
}

fn mtu(text: &str) -> Result<u32, &'static str> {
    let bytes = text.parse().ok().filter(|bytes: &u32| *bytes == 0 || Mtu::try_from(*bytes).is_ok());
    bytes.ok_or("expected a number from 1280 to 65535, or 0")
}

/// `network connect`.
#[derive(Debug, Args)]
pub struct Connect {
    /// IPv4 address on this network
    #[arg(long, value_parser = ip4)]
    pub ip: Option<Ipv4Addr>,
    /// IPv6 address on this network
    #[arg(long, value_parser = ip6)]
    pub ip6: Option<Ipv6Addr>,
    /// MAC address on this network
    #[arg(long)]
    pub mac_address: Option<shoal_common::MacAddr>,
    /// Additional name on this network; repeatable
    #[arg(long)]
    pub alias: Vec<Name>,
    /// The container's default route uses its network with the highest priority
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    pub gw_priority: i32,
    /// CONTAINER[:ALIAS]: a name for CONTAINER that only this container can resolve; CONTAINER need not exist yet;
    /// repeatable
    #[arg(long)]
    pub link: Vec<String>,
    #[command(flatten)]
    pub on: On,
    pub network: String,
    pub container: String,
}

/// `network disconnect`.
#[derive(Debug, Args)]
pub struct Disconnect {
    /// Accepted for compatibility with Docker; has no effect
    #[arg(short, long)]
    pub force: bool,
    #[command(flatten)]
    pub on: On,
    pub network: String,
    pub container: String,
}
