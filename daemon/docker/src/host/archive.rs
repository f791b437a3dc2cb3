//! The file status that Docker's clients request before they copy a path.

use data_encoding::BASE64;
use serde::Serialize;

use crate::text::rfc3339;

/// The response header that carries the status of a path.
pub const HEADER: &str = "x-docker-container-path-stat";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathStat {
    pub name: String,
    pub size_bytes: u64,
    /// The mode as in stat(2), without the file type.
    pub mode: u32,
    pub modified_ms: u64,
    pub is_directory: bool,
    /// Empty unless it is a symbolic link.
    pub link_target: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Shown<'a> {
    name: &'a str,
    size: u64,
    mode: u32,
    mtime: String,
    link_target: &'a str,
}

impl PathStat {
    /// The value of [`HEADER`].
    pub fn encoded(&self) -> String {
        let Self { name, link_target, .. } = self;
        let shown =
            Shown { name, size: self.size_bytes, mode: self.go_mode(), mtime: rfc3339(self.modified_ms), link_target };
        BASE64.encode(&serde_json::to_vec(&shown).unwrap_or_default())
    }

    /// Converts the mode to the bits of Go's `fs.FileMode`.
    fn go_mode(&self) -> u32 {
        let has = |bit: u32| self.mode & bit != 0;
        let is_link = !self.link_target.is_empty();
        let bits = [(self.is_directory, 31), (is_link, 27), (has(0o4000), 23), (has(0o2000), 22), (has(0o1000), 20)];
        bits.into_iter().fold(self.mode & 0o777, |mode, (is_set, bit)| mode | (u32::from(is_set) << bit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_the_mode_that_go_reads() {
        let tmp = PathStat { name: "tmp".into(), mode: 0o1777, is_directory: true, ..PathStat::default() };
        let shown = String::from_utf8(BASE64.decode(tmp.encoded().as_bytes()).unwrap()).unwrap();
        assert_eq!(
            shown,
            r#"{"name":"tmp","size":0,"mode":2148532735,"mtime":"1970-01-01T00:00:00.000Z","linkTarget":""}"#
        );
    }
}
