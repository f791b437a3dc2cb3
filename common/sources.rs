//! Lists the source files of the program, for the build scripts of `agent` and `cli`, which compute digests of them.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

/// Returns `Cargo.lock`, the protobuf files, and the files in `src` of each crate in these top-level folders. Cargo runs
/// the build script again when one of them changes. Test modules are left out, so an edited test rebuilds no program.
///
/// A new file needs no watch of its own, because the file that declares it changes too.
pub(crate) fn watch(root: &Path, folders: &[&str]) -> io::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::from([root.join("Cargo.lock")]);
    collect(&root.join("proto/shoal"), &mut files)?;
    for folder in folders.iter().map(|folder| root.join(folder)) {
        let inner = fs::read_dir(&folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        for src in inner.into_iter().chain([folder]).map(|dir| dir.join("src")).filter(|src| src.is_dir()) {
            collect(&src, &mut files)?;
        }
    }
    let mut tests = Vec::new();
    for file in files.iter().filter(|file| file.extension().is_some_and(|extension| extension == "rs")) {
        tests.extend(test_modules(file, &fs::read_to_string(file)?));
    }
    files.retain(|file| !tests.iter().any(|module| file.with_extension("").starts_with(module)));
    for file in &files {
        println!("cargo::rerun-if-changed={}", file.display());
    }
    Ok(files)
}

fn collect(path: &Path, files: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    if !path.is_dir() {
        files.insert(path.to_owned());
        return Ok(());
    }
    fs::read_dir(path)?.try_for_each(|entry| collect(&entry?.path(), files))
}

/// Returns the paths, without `.rs`, of the modules that a file declares as `#[cfg(test)] mod name;`.
fn test_modules(file: &Path, text: &str) -> Vec<PathBuf> {
    let is_root = ["lib.rs", "main.rs", "mod.rs"].iter().any(|name| file.ends_with(name));
    let dir = if is_root { file.with_file_name("") } else { file.with_extension("") };
    let declared = text.lines().zip(text.lines().skip(1)).filter(|(attribute, _)| *attribute == "#[cfg(test)]");
    declared.filter_map(|(_, line)| Some(dir.join(line.strip_suffix(';')?.split_once("mod ")?.1))).collect()
}
