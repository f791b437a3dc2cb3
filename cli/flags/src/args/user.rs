//! `user …`, `token …`, `audit` and `ca …`.

use super::{Form, Format, Listing};
use crate::units::{Since, since};
use clap::{Args, Subcommand};
use shoal_common::{parse::duration, user::Grant};
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub enum User {
    /// Create a user, and print an invitation that works once
    Create(Create),
    /// Print another invitation, for an additional machine of a user
    Invite(Invite),
    /// Add and remove grants
    Update(Update),
    /// List users
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Remove users; their keys stop working, and their connections are closed
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(value_name = "USER", required = true)]
        users: Vec<String>,
    },
    /// Show the user as which the managers know you, and your grants
    Whoami(Format),
}

#[derive(Debug, Args)]
pub struct Create {
    /// ROLE:STACKS, such as deploy:shop, 'view:*', 'deploy:team-*' or admin; repeatable. Access beyond a stack needs
    /// its own grant: use, mounts, devices, capabilities, host, docker-api, images
    #[arg(long, required = true)]
    pub grant: Vec<Grant>,
    /// Print no invitation: for a pipeline, which gets tokens
    #[arg(long, conflicts_with = "ttl")]
    pub no_invitation: bool,
    #[command(flatten)]
    pub invite: Invite,
}

#[derive(Debug, Args)]
pub struct Invite {
    /// How long the invitation can be used
    #[arg(long, default_value = "24h", value_parser = duration)]
    pub ttl: Duration,
    pub user: String,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub struct Update {
    /// Add a grant; repeatable
    #[arg(long, value_name = "GRANT", group = "change")]
    pub grant_add: Vec<Grant>,
    /// Remove a grant, and close the user's connections; repeatable
    #[arg(long, value_name = "GRANT", group = "change")]
    pub grant_rm: Vec<Grant>,
    pub user: String,
}

#[derive(Debug, Subcommand)]
pub enum Token {
    /// Print a token with the grants of a user, for SHOAL_TOKEN
    Create {
        #[arg(long)]
        user: String,
        /// How long it is valid, such as 1h or 90d; at most 366 days
        #[arg(long, value_parser = duration)]
        ttl: Duration,
        /// Write ca.pem, cert.pem and key.pem into this directory instead, for a program with its own gRPC library
        #[arg(long, value_name = "DIRECTORY")]
        pem: Option<std::path::PathBuf>,
    },
    /// List the tokens, invitations and certificates of all users
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Revoke tokens, invitations and certificates
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct Audit {
    /// Show records from this time on: 24h, 2026-01-31T13:00:00Z, or seconds since 1970
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub since: Option<Since>,
    /// Show records up to this time
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub until: Option<Since>,
    /// Show only what this user did
    #[arg(long)]
    pub user: Option<String>,
    /// Show only refused calls
    #[arg(long)]
    pub refused: bool,
    /// Number of newest records to show, at most 10000
    #[arg(short = 'n', long, value_name = "NUMBER", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    pub tail: u32,
    /// Output format: json, or a template such as '{{.User}} {{.Action}}'
    #[arg(long)]
    pub format: Option<Form>,
}

#[derive(Debug, Subcommand)]
pub enum Ca {
    /// Replace the cluster's CA, the certificates of all hosts, and the join tokens
    Rotate(Rotate),
    /// Show the CA, and the progress of a rotation
    Status(Format),
}

#[derive(Debug, Args)]
pub struct Rotate {
    /// Do not wait for hosts that are down. They then have to leave and join again
    #[arg(long)]
    pub force: bool,
    /// Return at once; the managers continue the rotation
    #[arg(short, long)]
    pub detach: bool,
}
