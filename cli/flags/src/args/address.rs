//! `address …`.

use super::Listing;
use clap::{Args, Subcommand};
use shoal_common::{floating, service::Constraint};
use std::net::IpAddr;

#[derive(Debug, Subcommand)]
pub enum Address {
    /// Create a floating address: one host has it, and another takes over when that host fails
    Create(Create),
    /// List floating addresses and their hosts
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Remove floating addresses
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(Debug, Args)]
pub struct Create {
    /// A free IPv4 or IPv6 address in a subnet of the hosts' links
    #[arg(value_parser = floating::address)]
    pub address: IpAddr,
    /// Prefer hosts with a task of this service
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Use only hosts that meet this condition, such as node.labels.edge==true; repeatable
    #[arg(long)]
    pub constraint: Vec<Constraint>,
    /// Do not wait until a host has the address
    #[arg(short, long)]
    pub detach: bool,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// The addresses
    #[arg(value_name = "ADDRESS", required = true)]
    pub addresses: Vec<String>,
}
