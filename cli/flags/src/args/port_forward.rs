//! `port-forward`.

use clap::Args;
use std::num::NonZeroU16;

#[derive(Debug, Args)]
pub struct PortForward {
    /// A service, or one of its slots, such as db.2; in the directory of a Compose project, also by its key in the file
    pub service: String,
    /// The task's TCP port, and the port on this machine's loopback (default: the same; 0: any free one)
    #[arg(value_name = "[LOCAL:]PORT", value_parser = ports)]
    pub ports: (u16, NonZeroU16),
}

fn ports(text: &str) -> Result<(u16, NonZeroU16), String> {
    let (local, port) = text.split_once(':').unwrap_or((text, text));
    local
        .parse()
        .ok()
        .zip(port.parse().ok())
        .ok_or_else(|| "expected PORT or LOCAL:PORT, such as 15432:5432".to_owned())
}
