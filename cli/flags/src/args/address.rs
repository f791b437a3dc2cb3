#[derive(Debug, Clone, clap::Subcommand)]
pub enum Address {
    Ls,
}
