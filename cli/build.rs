//! Names this build for `shoal version`: a digest of the program's sources. Equal sources give equal names, also without
//! git and with changes that are not committed. Also lists the files of the page of `shoal ui`.

use std::{
    collections::BTreeSet,
    env, fs, io,
    path::{Path, PathBuf},
};

use sha2::{Digest as _, Sha256};

/// The folders with crates of the program, from the repository's root.
const CRATES: &[&str] = &["agent", "cli", "common", "daemon", "manager", "proto"];

fn main() -> io::Result<()> {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default()).join("..");
    let mut sources = vec![root.join("Cargo.lock"), root.join("proto/shoal")];
    for folder in CRATES.iter().map(|folder| root.join(folder)) {
        let inner = fs::read_dir(&folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        sources.extend(inner.into_iter().chain([folder]).map(|dir| dir.join("src")).filter(|src| src.is_dir()));
    }
    let mut files = BTreeSet::new();
    for source in &sources {
        println!("cargo::rerun-if-changed={}", source.display());
        collect(source, &mut files)?;
    }
    let mut digest = Sha256::new();
    for file in &files {
        digest.update(file.strip_prefix(&root).unwrap_or(file).as_os_str().as_encoded_bytes());
        digest.update(Sha256::digest(fs::read(file)?));
    }
    let name: String = digest.finalize().iter().take(6).map(|byte| format!("{byte:02x}")).collect();
    println!("cargo::rustc-env=SHOAL_BUILD={name}");
    let mut page = String::new();
    for file in files.iter().filter(|file| file.parent().is_some_and(|dir| dir.ends_with("ui/page"))) {
        page += &format!("({:?}, include_bytes!({file:?})),", file.file_name().unwrap_or_default());
    }
    fs::write(Path::new(&env::var_os("OUT_DIR").unwrap_or_default()).join("page.rs"), format!("&[{page}]"))?;
    // A debug build has half a million relocations, and tests start it many thousand times.
    if env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_some()
        && env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    Ok(())
}

fn collect(path: &Path, files: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    if !path.is_dir() {
        files.insert(path.to_owned());
        return Ok(());
    }
    fs::read_dir(path)?.try_for_each(|entry| collect(&entry?.path(), files))
}
