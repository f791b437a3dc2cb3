//! `image …`.

use super::{
    Format, Rows,
    system::{Nodes, Pruning},
};
use clap::{Args, Subcommand};
use shoal_common::Platform;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Image {
    /// Pull an image from its registry
    Pull(Pull),
    /// Load images from an archive ('docker save' or OCI)
    Load(Load),
    /// Create an image from a tar archive of a root file system
    Import(Import),
    /// Send an image to the managers, from which every host gets it
    Upload(Upload),
    /// List images
    #[command(visible_alias = "list")]
    Ls(Ls),
    /// Show all details of images
    Inspect(Inspect),
    /// Give an image an additional name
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
pub struct Pull {
    /// Print only the image's id
    #[arg(short, long)]
    pub quiet: bool,
    /// Platform of the image, such as linux/arm64 (default: the host's)
    #[arg(long, value_parser = crate::units::platform)]
    pub platform: Option<Platform>,
    pub reference: String,
}

#[derive(Debug, Args)]
pub struct Load {
    /// The archive (default: stdin)
    #[arg(short, long)]
    pub input: Option<PathBuf>,
    /// Print only the images' ids
    #[arg(short, long)]
    pub quiet: bool,
    #[command(flatten)]
    pub nodes: Nodes,
}

#[derive(Debug, Args)]
pub struct Upload {
    /// Read an archive ('docker save' or OCI), or - for stdin, instead of asking docker, podman or buildah
    #[arg(short, long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// Print only the image's digest
    #[arg(short, long)]
    pub quiet: bool,
    /// The name of the image (default: the names in the archive)
    #[arg(value_name = "NAME[:TAG]", required_unless_present = "input")]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
pub struct Ls {
    /// Show only images with this name; * stands for any characters
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub reference: Option<String>,
    /// Accepted for compatibility with Docker: every image is shown
    #[arg(short, long, hide = true)]
    pub all: bool,
    #[command(flatten)]
    pub rows: Rows,
    #[command(flatten)]
    pub nodes: Nodes,
}

#[derive(Debug, Args)]
pub struct Import {
    /// Set CMD, ENTRYPOINT, ENV, EXPOSE, USER or WORKDIR, as in a Dockerfile; repeatable
    #[arg(short, long)]
    pub change: Vec<String>,
    /// The tar archive, or - for stdin
    pub file: PathBuf,
    /// Name and tag of the new image
    pub reference: String,
}

#[derive(Debug, Args)]
pub struct Rm {
    /// Ignore images that do not exist, and remove an id that has names in several repositories
    #[arg(short, long)]
    pub force: bool,
    /// References or ids
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,
    #[command(flatten)]
    pub nodes: Nodes,
}

#[derive(Debug, Args)]
pub struct Prune {
    #[command(flatten)]
    pub of: Pruning,
    /// Only show what would be removed
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Args)]
pub struct Inspect {
    #[command(flatten)]
    pub format: Format,
    /// References or ids
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Tag {
    #[command(flatten)]
    pub nodes: Nodes,
    /// Reference or id
    pub image: String,
    /// The new name, with a tag
    pub name: String,
}

#[derive(Debug, Args)]
pub struct Save {
    /// The archive (default: stdout)
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// References or ids
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,
}
