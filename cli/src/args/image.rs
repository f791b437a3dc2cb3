//! `image …`.

use clap::{Args, Subcommand};
use shoal_common::Platform;
use shoal_flags::args::{Format, Rows};
use std::path::PathBuf;

use super::system::{Nodes, Pruning};

#[derive(Debug, Subcommand)]
pub(crate) enum Image {
    /// Pull an image from its registry
    Pull(Pull),
    /// Load images from an archive ('docker save' or OCI)
    Load(Load),
    /// Create an image from a tar archive of a root file system
    Import(Import),
    /// List images
    #[command(visible_alias = "list")]
    Ls(Ls),
    /// Show all details of images
    Inspect(Inspect),
    /// Give an image a further name
    Tag(Tag),
    /// Write images to an archive, as 'docker save' does
    Save(Save),
    /// Remove images
    #[command(visible_alias = "remove")]
    Rm(Rm),
    /// Remove unused pulled images
    Prune(Prune),
}

#[derive(Debug, Args)]
pub(crate) struct Pull {
    /// Print only the image's id
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Platform of the image, such as linux/arm64 (default: the host's)
    #[arg(long)]
    pub(crate) platform: Option<Platform>,
    pub(crate) reference: String,
}

#[derive(Debug, Args)]
pub(crate) struct Load {
    /// The archive (default: stdin)
    #[arg(short, long)]
    pub(crate) input: Option<PathBuf>,
    /// Print only the images' ids
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(Debug, Args)]
pub(crate) struct Ls {
    /// Show only images with this name; * stands for any characters
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub(crate) reference: Option<String>,
    /// Accepted for compatibility with Docker: every image is shown
    #[arg(short, long, hide = true)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) rows: Rows,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Set CMD, ENTRYPOINT, ENV, EXPOSE, USER or WORKDIR, as in a Dockerfile; repeatable
    #[arg(short, long)]
    pub(crate) change: Vec<String>,
    /// The tar archive, or - for stdin
    pub(crate) file: PathBuf,
    /// Name and tag of the new image
    pub(crate) reference: String,
}

#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// Ignore images that do not exist
    #[arg(short, long)]
    pub(crate) force: bool,
    /// References or ids
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<String>,
    #[command(flatten)]
    pub(crate) nodes: Nodes,
}

#[derive(Debug, Args)]
pub(crate) struct Prune {
    #[command(flatten)]
    pub(crate) of: Pruning,
    /// Only show what would be removed
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    pub(crate) format: Format,
    /// References or ids
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Tag {
    #[command(flatten)]
    pub(crate) nodes: Nodes,
    /// Reference or id
    pub(crate) image: String,
    /// The new name, with a tag
    pub(crate) name: String,
}

#[derive(Debug, Args)]
pub(crate) struct Save {
    /// The archive (default: stdout)
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// References or ids
    #[arg(required = true, value_name = "IMAGE")]
    pub(crate) images: Vec<String>,
}
