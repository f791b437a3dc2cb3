//! Names this build for `shoal version`: a digest of the program's sources. Equal sources give equal names, also without
//! git and with changes that are not committed. Also lists the files of the page of `shoal ui`.

#[path = "../common/sources.rs"]
mod sources;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
    time::UNIX_EPOCH,
};

use sha2::{Digest as _, Sha256};

/// The folders with crates of the program, from the repository's root.
const CRATES: &[&str] = &["agent", "cli", "common", "daemon", "manager", "proto"];

fn main() -> io::Result<()> {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default()).join("..");
    let files = sources::watch(&root, CRATES)?;
    // No Rust file declares the files of the page.
    println!("cargo::rerun-if-changed=src/ui/page");
    let mut digest = Sha256::new();
    for file in &files {
        digest.update(file.strip_prefix(&root).unwrap_or(file).as_os_str().as_encoded_bytes());
        digest.update(Sha256::digest(fs::read(file)?));
    }
    let name: String = digest.finalize().iter().take(6).map(|byte| format!("{byte:02x}")).collect();
    println!("cargo::rustc-env=SHOAL_BUILD={name}");
    name_commit(&root);
    let mut page = String::new();
    for file in files.iter().filter(|file| file.parent().is_some_and(|dir| dir.ends_with("ui/page"))) {
        page += &format!("({:?}, include_bytes!({file:?})),", file.file_name().unwrap_or_default());
    }
    fs::write(Path::new(&env::var_os("OUT_DIR").unwrap_or_default()).join("page.rs"), format!("&[{page}]"))?;
    // At a random address, each supervisor would rewrite its own copy of all pointers in the program's constants. `shoal` itself
    // faces the network, and stays position-independent.
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux") {
        println!("cargo::rustc-link-arg-bin=shoal-supervisor=-no-pie");
        // The tests start a debug build thousands of times, and those pointers would be more than half of each start.
        if env::var("OPT_LEVEL").is_ok_and(|level| level == "0") {
            println!("cargo::rustc-link-arg-bin=shoal=-no-pie");
        }
    }
    Ok(())
}

/// A new commit alone builds nothing again, so the name may be that of an earlier commit with the same sources.
#[allow(clippy::disallowed_methods, reason = "a build script runs Git")]
fn name_commit(root: &Path) {
    // deploy/dist.sh changes this variable with each commit.
    println!("cargo::rerun-if-env-changed=SHOAL_HEAD");
    // Without the directory, Git could find a repository into which these sources were unpacked.
    let git = |args: &[&str]| {
        let ended = Command::new("git").arg("--git-dir=.git").args(args).current_dir(root).output().ok()?;
        ended.status.success().then(|| String::from_utf8_lossy(&ended.stdout).trim().to_owned())
    };
    let commit = git(&["describe", "--always", "--dirty", "--exclude=*", "--abbrev=12"]).unwrap_or_default();
    let time = git(&["log", "-1", "--no-show-signature", "--format=%ct"]).filter(|_| !commit.ends_with("-dirty"));
    let now = || UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
    println!("cargo::rustc-env=SHOAL_COMMIT={commit}");
    println!("cargo::rustc-env=SHOAL_BUILD_TIME={}", time.unwrap_or_else(now));
}
