//! `shoal daemon`. The configuration file accepts every flag under the same name.

#![allow(rustdoc::broken_intra_doc_links, reason = "what stands in brackets in a help text is no link")]

use clap::Args;
use ipnet::IpNet;
use shoal_common::{
    Mtu,
    parse::{ip, subnet},
    service::generic::Offer,
};
use shoal_manager::Heartbeat;
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use super::group::Group;

#[derive(Debug, Clone, Default, Args)]
pub struct Daemon {
    /// TOML file with the settings below, under the same names [default: /etc/shoal/daemon.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Instead of running: end all containers of this host, and remove what Shoal made in its kernel, as 'apt purge' does
    #[arg(long)]
    pub(crate) clear: bool,
    /// Instead of running: stop all containers of this host and then its daemon, as systemd does before a reboot. They
    /// come back with the next daemon, if they are tasks or have a restart policy
    #[arg(long, conflicts_with = "clear")]
    pub(crate) shutdown: bool,
    /// Instead of running: drop this host's identity and delete its containers, and tell no manager. It is for a copy of another
    /// machine. Volumes stay, and no longer count as the original's data
    #[arg(long, conflicts_with_all = ["clear", "shutdown"])]
    pub(crate) forget: bool,
    #[command(flatten)]
    pub(crate) settings: Settings,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(crate) struct Settings {
    /// The local socket. On the command line it is --socket or the environment variable SHOAL_HOST.
    #[arg(skip)]
    pub(crate) socket: Option<PathBuf>,
    /// Group, by name or number, whose members may open the local socket and that of --docker-api. They are then root on
    /// every host [default: none]
    #[arg(long, value_name = "GROUP")]
    pub(crate) socket_group: Option<Group>,
    /// Directory for cluster state, images and containers [default: /var/lib/shoal]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Directory for network namespaces and locks; a reboot must empty it [default: /run/shoal]
    #[arg(long, value_name = "DIR")]
    pub(crate) run_dir: Option<PathBuf>,
    /// Address at which the daemon listens for other hosts, once this host is in a cluster [default: every
    /// address, port 2377]
    #[arg(long, value_name = "IP:PORT", value_parser = ip_port)]
    pub(crate) listen_addr: Option<SocketAddr>,
    /// Address at which other hosts reach this one; a router may translate it [default: the address of the default
    /// route's link]
    #[arg(long, value_name = "IP", value_parser = ip)]
    pub(crate) advertise_addr: Option<IpAddr>,
    /// UDP port of VXLAN, if a cluster is created on this host [default: 4789]
    #[arg(long, value_name = "PORT", value_parser = data_path_port)]
    pub(crate) data_path_port: Option<u16>,
    /// Address at which DNS servers and machines outside of the containers can ask for names of the networks that this
    /// host is on [default: none]
    #[arg(long, value_name = "IP:PORT", value_parser = ip_port)]
    pub(crate) dns_listen: Option<SocketAddr>,
    /// Address of an HTTP server for clients of Mesos-DNS. Usually its port is 8123 [default: none]
    #[arg(long, value_name = "IP:PORT", value_parser = ip_port)]
    pub(crate) mesos_listen: Option<SocketAddr>,
    /// Address at which Prometheus reads /metrics, without a login. Usually its port is 9323 [default: none]
    #[arg(long, value_name = "IP:PORT", value_parser = ip_port)]
    pub(crate) metrics_listen: Option<SocketAddr>,
    /// Socket for Docker Engine, so that its containers can join Shoal's networks. Docker looks for
    /// /run/docker/plugins/shoal.sock [default: none]
    #[arg(long, value_name = "PATH")]
    pub(crate) docker_plugin: Option<PathBuf>,
    /// Socket at which Docker's clients can read, but change nothing, such as unix:///run/shoal/api/docker.sock. For edge
    /// proxies and dashboards [default: none]
    #[arg(long, value_name = "unix:///PATH", value_parser = unix_socket)]
    pub(crate) docker_api: Option<PathBuf>,
    /// Let the clients of --docker-api also change things. Whoever can open that socket is then root on every host
    /// [default: false]
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) docker_api_write: Option<bool>,
    /// Things of this host that tasks cannot share, as KIND=THING or KIND=NUMBER, separated by commas. A thing may be the
    /// path of a device: gpu=/dev/nvidia0,gpu=/dev/nvidia1,licence=3 [default: none]
    #[arg(long, value_name = "KIND=THING,…", value_parser = offer)]
    pub(crate) node_generic_resource: Option<Offer>,
    /// Time between heartbeats among managers, up to 500ms. It must be longer than a round trip between them [default: 100ms]
    #[arg(long, value_name = "DURATION")]
    pub(crate) raft_heartbeat: Option<Heartbeat>,
    /// Command that prints the unlock key of locked managers, so that this one starts without its users [default: none]
    #[arg(long, value_name = "COMMAND")]
    pub(crate) unlock_command: Option<String>,
    /// Remove unused pulled images when their disk is fuller than this; 100: never [default: 75]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    pub(crate) image_gc_high: Option<u8>,
    /// Remove them until the disk is down to this [default: 10 less]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    pub(crate) image_gc_low: Option<u8>,
    /// How much of a manager's disk uploaded images may take [default: 20g]
    #[arg(long, value_name = "SIZE", value_parser = shoal_common::parse::bytes)]
    pub(crate) upload_quota: Option<u64>,
    /// How long containers may be frozen for a snapshot of their volumes [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = shoal_common::parse::duration)]
    pub(crate) snapshot_pause_max: Option<std::time::Duration>,
    /// Memory limit of the proxy of routes [default: a quarter of the host's memory, and at least 256m]
    #[arg(long, value_name = "SIZE", value_parser = shoal_common::parse::bytes)]
    pub(crate) proxy_memory: Option<u64>,
    /// Parent cgroup of all containers [default: /shoal]
    #[arg(long, value_name = "CGROUP")]
    pub(crate) cgroup_parent: Option<String>,
    /// none: no default bridge on this host. The options below configure the default bridge
    #[arg(long, value_name = "none", value_parser = ["none"])]
    pub(crate) bridge: Option<String>,
    /// Address and prefix length of the default bridge [default: the first free subnet from 172.17.0.0/16 on]
    #[arg(long, value_name = "IP/LENGTH", value_parser = subnet)]
    pub(crate) bip: Option<IpNet>,
    /// Assign addresses only from this part of the default bridge's subnet
    #[arg(long, value_name = "SUBNET", value_parser = subnet)]
    pub(crate) fixed_cidr: Option<IpNet>,
    /// Enable IPv6 on the default bridge
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) ipv6: Option<bool>,
    /// IPv6 subnet of the default bridge [default: one from the cluster's prefix]
    #[arg(long, value_name = "SUBNET", value_parser = subnet)]
    pub(crate) fixed_cidr_v6: Option<IpNet>,
    /// MTU of the default bridge's links [default: the underlay's]
    #[arg(long, value_name = "BYTES", value_parser = mtu)]
    pub(crate) mtu: Option<Mtu>,
}

fn percent(text: &str) -> Result<u8, String> {
    let number = text.strip_suffix('%').unwrap_or(text).parse().ok();
    number.filter(|number| *number <= 100).ok_or_else(|| "expected a percentage from 0 to 100".to_owned())
}

fn offer(text: &str) -> Result<Offer, String> {
    text.parse().map_err(|invalid: shoal_common::Invalid| invalid.reason)
}

fn ip_port(s: &str) -> Result<SocketAddr, String> {
    s.parse().map_err(|_| "expected IP:PORT such as 0.0.0.0:2377 or [::]:2377".to_owned())
}

fn data_path_port(s: &str) -> Result<u16, String> {
    let port = s.parse().ok().filter(|port| (1024..=49151).contains(port));
    port.ok_or_else(|| "expected a port from 1024 to 49151".to_owned())
}

fn mtu(s: &str) -> Result<Mtu, String> {
    let mtu = s.parse::<u32>().ok().and_then(|bytes| Mtu::try_from(bytes).ok());
    mtu.ok_or_else(|| "expected a number of bytes from 1280 to 65535".to_owned())
}

/// Parses `unix:///run/shoal/docker.sock`, or the path alone.
fn unix_socket(s: &str) -> Result<PathBuf, String> {
    let path = s.strip_prefix("unix://").unwrap_or(s);
    if path.starts_with('/') && !path.ends_with('/') {
        return Ok(path.into());
    }
    Err("expected the path of a socket, such as unix:///run/shoal/docker.sock".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_has_an_absolute_path() {
        for given in ["unix:///run/docker.sock", "/run/docker.sock"] {
            assert_eq!(unix_socket(given), Ok("/run/docker.sock".into()));
        }
        for bad in ["tcp://0.0.0.0:2375", "unix://docker.sock", "docker.sock", "", "/run/"] {
            assert!(unix_socket(bad).is_err(), "{bad}");
        }
    }
}
