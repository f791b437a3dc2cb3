//! `login` and `logout`.

use clap::Args;

const HUB: &str = "docker.io";

#[derive(Debug, Args)]
pub struct Login {
    /// User name at the registry
    #[arg(short, long)]
    pub username: Option<String>,
    /// Password or token; others can see it in the list of processes, so prefer --password-stdin
    #[arg(short, long, conflicts_with = "password_stdin")]
    pub password: Option<String>,
    /// Read the password from standard input
    #[arg(long)]
    pub password_stdin: bool,
    /// Let each host get the login from its program docker-credential-HELPER, for example ecr-login
    #[arg(long, conflicts_with_all = ["username", "password", "password_stdin"])]
    pub helper: Option<String>,
    /// The registry, such as registry.example.com:5000
    #[arg(default_value = HUB)]
    pub server: String,
}

#[derive(Debug, Args)]
pub struct Logout {
    /// The registry, such as registry.example.com:5000
    #[arg(default_value = HUB)]
    pub server: String,
}
