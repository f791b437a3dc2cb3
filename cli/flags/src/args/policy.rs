#[derive(Debug, Clone, clap::Subcommand)]
pub enum Policy {
    Ls,
}
