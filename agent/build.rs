//! Names this build: a digest of every source that the agent is compiled from. A resolver's process outlives its daemon,
//! and a daemon with another digest replaces it. The package's version would not do, because it stays the same from
//! commit to commit.

#[path = "../common/sources.rs"]
mod sources;

use std::{
    env, fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    path::PathBuf,
    process::Command,
};

/// The folders of the agent and of the crates that it imports, from the repository's root.
const CRATES: &[&str] = &["agent", "common", "proto"];

fn main() -> io::Result<()> {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default()).join("..");
    let mut hasher = DefaultHasher::new();
    for file in &sources::watch(&root, CRATES)? {
        file.strip_prefix(&root).unwrap_or(file).hash(&mut hasher);
        fs::read(file)?.hash(&mut hasher);
    }
    // The same sources give another program with other settings, or with another compiler.
    for variable in ["PROFILE", "TARGET", "CARGO_FEATURE_NEXT_LEVEL"] {
        env::var(variable).unwrap_or_default().hash(&mut hasher);
    }
    let compiler = env::var_os("RUSTC").unwrap_or("rustc".into());
    Command::new(compiler).arg("-vV").output()?.stdout.hash(&mut hasher);
    println!("cargo::rustc-env=SHOAL_AGENT_BUILD={:016x}", hasher.finish());
    Ok(())
}
