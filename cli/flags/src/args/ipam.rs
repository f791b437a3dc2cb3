//! `ipam …`.

use super::{Format, Listing};
use crate::units::{duration, ip};
use clap::{Args, Subcommand};
use std::{net::IpAddr, time::Duration};

#[derive(Debug, Subcommand)]
pub enum Ipam {
    /// Reserve an address; the same key gets the same address again
    Reserve(Reserve),
    /// Extend a lease
    Renew(Renew),
    /// End leases
    #[command(visible_alias = "rm")]
    Release(Release),
    /// List the leases of a network, or with --all every address in use
    #[command(visible_alias = "list")]
    Ls(Ls),
    /// List the cluster's address pools, and each subnet with its VNI and usage
    Pools(Format),
}

#[derive(Debug, Args)]
pub struct Reserve {
    /// IPv4 address (default: the next free one)
    #[arg(long, value_parser = ip)]
    pub ip: Option<IpAddr>,
    /// IPv6 address (default: the next free one, if the network has IPv6)
    #[arg(long, value_parser = ip)]
    pub ip6: Option<IpAddr>,
    #[command(flatten)]
    pub renew: Renew,
}

#[derive(Debug, Args)]
pub struct Renew {
    /// Network by name or id
    pub network: String,
    /// Names the lease: any text without blanks
    pub key: String,
    /// How long the lease is valid from now on, such as 30m or 24h; at least 10s
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    pub lease: Duration,
    #[command(flatten)]
    pub format: Format,
}

#[derive(Debug, Args)]
pub struct Release {
    /// Network by name or id
    pub network: String,
    #[arg(required = true, value_name = "KEY")]
    pub keys: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Ls {
    /// List every address in use, with its kind, holder, MAC address and host
    #[arg(short, long)]
    pub all: bool,
    /// Network by name or id
    pub network: String,
    #[command(flatten)]
    pub listing: Listing,
}
