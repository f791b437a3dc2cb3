//! The names of the volumes that stand for paths of a project. They are the same in every checkout.

use std::path::{Component, Path, PathBuf};

#[derive(Debug)]
pub(super) struct Names {
    pub(super) stack: String,
    directory: PathBuf,
    home: Option<PathBuf>,
}

impl Names {
    pub(super) fn new(stack: &str, directory: &Path, home: Option<&Path>) -> Self {
        Self { stack: stack.to_owned(), directory: cleaned(directory), home: home.map(cleaned) }
    }

    /// The path as the file writes it: from the home directory if `is_home`, otherwise from the project's.
    pub(super) fn shown(&self, path: &Path, is_home: bool) -> String {
        if let Some(below) = self.below_home(path).filter(|_| is_home) {
            return format!("~/{}", below.display());
        }
        let mut above = self.directory.ancestors().enumerate();
        match above.find_map(|(up, above)| Some((up, path.strip_prefix(above).ok()?))) {
            Some((0, below)) => format!("./{}", below.display()),
            Some((up, below)) => format!("{}{}", "../".repeat(up), below.display()),
            None => path.display().to_string(),
        }
    }

    /// The name that a new volume for this path gets.
    pub(super) fn volume(&self, path: &Path, is_home: bool) -> String {
        format!("{}_dir-{}", self.stack, self.way(path, is_home))
    }

    /// The name of the volume with a writable copy of this directory's files.
    pub(super) fn copy(&self, path: &Path, is_home: bool) -> String {
        format!("{}_copy-{}", self.stack, self.way(path, is_home))
    }

    /// What follows the prefix in the name of a [copy](Self::copy).
    pub(super) fn of_copy<'n>(&self, name: &'n str) -> Option<&'n str> {
        name.strip_prefix(&self.stack)?.strip_prefix("_copy-")
    }

    fn way(&self, path: &Path, is_home: bool) -> String {
        let shown = self.shown(path, is_home);
        let way = shown.strip_prefix("~/").map(|below| format!("home/{below}"));
        plain(&way.unwrap_or_else(|| shown.trim_start_matches("./").replace("../", "up/")))
    }

    /// Whether a path inside `outer` gives this name. So may a neighbour: `./a/b` and `./a-b` give the same.
    pub(super) fn may_be_inside(&self, name: &str, outer: &Path, is_home: bool) -> bool {
        let own = if self.of_copy(name).is_some() { self.copy(outer, is_home) } else { self.volume(outer, is_home) };
        match name.strip_prefix(own.trim_end_matches('-')).and_then(|rest| rest.strip_prefix('-')) {
            // The project's own directory has neither those above it nor the home directory.
            Some(rest) if outer == self.directory => {
                !["", "up", "home"].contains(&rest.split('-').next().unwrap_or(""))
            }
            Some(rest) => !rest.is_empty(),
            None => false,
        }
    }

    /// Whether release 580a2f86 may have given this name to a path below `~`, in some checkout: it used the way from the
    /// project's directory. A checkout above the path gave a name like that of a relative path, so such a name counts only
    /// if the volume `has_same_target` in a container.
    pub(super) fn is_from_a_checkout(&self, name: &str, path: &Path, has_same_target: bool) -> bool {
        let (Some(way), Some(below)) = (name.strip_prefix(&format!("{}_dir-", self.stack)), self.below_home(path))
        else {
            return false;
        };
        let down = way.trim_start_matches("up-");
        let ends = |whole: &str, end: &str| format!("-{whole}").ends_with(&format!("-{end}"));
        let is_way = ends(&plain(&path.to_string_lossy()), down) || ends(down, &plain(&below.to_string_lossy()));
        is_way && (down != way || (has_same_target && !way.starts_with("home-")))
    }

    fn below_home<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        path.strip_prefix(self.home.as_ref()?).ok()
    }
}

/// Compose creates a directory at a missing path, which serves no program that expects a file.
pub(super) fn is_name_of_file(path: &Path) -> bool {
    path.extension().is_some_and(|it| it != "d") || path.ends_with(".env")
}

fn plain(way: &str) -> String {
    way.replace(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '.'), "-")
}

fn cleaned(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut clean, part| {
        if part == Component::ParentDir {
            clean.pop();
        } else {
            clean.push(part);
        }
        clean
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_has_the_same_name_in_every_checkout() {
        for (directory, project, home) in
            [("/home/ana/shop", "/home/ana/shop", "/home/ana"), ("/ci/x/../a/shop", "/ci/a/shop", "/root")]
        {
            let names = Names::new("shop", Path::new(directory), Some(Path::new(home)));
            assert_eq!(names.volume(&Path::new(project).join("data/my db"), false), "shop_dir-data-my-db");
            assert_eq!(names.volume(&Path::new(project).with_file_name("data"), false), "shop_dir-up-data");
            assert_eq!(names.volume(&Path::new(home).join("pg"), true), "shop_dir-home-pg");
        }
    }
}
