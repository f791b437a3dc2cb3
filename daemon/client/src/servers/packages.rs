//! Finds the Debian packages that `--package` names.

use data_encoding::HEXLOWER;
use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

const SUMS: &str = "SHA256SUMS";

/// The file itself, or the packages in the directory of a release. That directory may lack files which its sums name, because
/// people download only what they need.
pub(super) fn at(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !File::open(path)?.metadata()?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let sums = fs::read_to_string(path.join(SUMS))
        .map_err(|error| io::Error::other(format!("the directory of a release needs its {SUMS}: {error}")))?;
    let (mut packages, mut versions) = (Vec::new(), BTreeSet::new());
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let Some(version) = version_of(&name) else { continue };
        let (file, mut digest) = (path.join(&name), IoWrapper(Sha256::new()));
        io::copy(&mut File::open(&file)?, &mut digest)?;
        let digest = HEXLOWER.encode(&digest.0.finalize());
        // `sha256sum --binary` writes the star.
        let expected = [' ', '*'].map(|mode| format!("{digest} {mode}{name}"));
        if !sums.lines().any(|line| expected.iter().any(|it| it == line)) {
            return Err(io::Error::other(format!("{name} does not match {SUMS}: get both from the same release")));
        }
        versions.insert(version.to_owned());
        packages.push(file);
    }
    packages.sort();
    match &Vec::from_iter(versions)[..] {
        [] => Err(io::Error::other("it has no package shoal_VERSION_ARCHITECTURE.deb")),
        [_] => Ok(packages),
        all => Err(io::Error::other(format!("it has the versions {}: name the files of one", all.join(" and ")))),
    }
}

fn version_of(name: &str) -> Option<&str> {
    Some(name.strip_prefix("shoal_")?.strip_suffix(".deb")?.split_once('_')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What `sha256sum` prints for an empty file.
    const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    #[test]
    fn a_directory_gives_the_intact_packages_of_one_version() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["shoal-1-1.x86_64.rpm", "shoal_1_amd64.deb", "shoal_1_arm64.deb", "shoal_2_amd64.deb"];
        let sums = names.map(|name| format!("{EMPTY}  {name}\n")).concat().replace(" shoal_1_arm", "*shoal_1_arm");
        for (name, content, expected) in [
            (names[0], "", "needs its SHA256SUMS"),
            (SUMS, &sums, "has no package"),
            (names[1], "", "1 found"),
            (names[2], "cut", "shoal_1_arm64.deb does not match"),
            (names[2], "", "2 found"),
            (names[3], "", "versions 1 and 2"),
        ] {
            fs::write(dir.path().join(name), content).unwrap();
            let said = at(dir.path()).map_or_else(|error| error.to_string(), |all| format!("{} found", all.len()));
            assert!(said.contains(expected), "{name}: {said}");
        }
    }
}
