//! `/etc/hosts` of a container: updates our lines, and keeps those that the container wrote.
//!
//! The file is mounted into the container, so it must be written in place and stay the same file. A second file lists
//! our lines, and is written first. So if a writer dies in between, the next one does not take the new lines for the
//! container's own.

use shoal_rt::durable;
use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::FileExt as _,
};

use super::record::Dir;

/// The name of the hosts file in the container's directory.
pub(crate) const FILE: &str = "hosts";
/// The file that lists the lines that Shoal may have written to `/etc/hosts`. It exists only if they changed since the start.
const OURS: &str = "hosts.ours";

const LOCALHOST: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\nfe00::0\tip6-localnet\n\
                         ff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";

/// The content of `/etc/hosts` when the container starts.
pub(crate) fn first(lines: &[String]) -> String {
    with(LOCALHOST, &[], lines)
}

/// The same on the host's network, where the host's names apply too. The first line with a name counts, so they come last.
pub(crate) fn first_with_hosts(lines: &[String], of_host: &str) -> String {
    let has_localhost = of_host.lines().any(|line| {
        line.split('#').next().unwrap_or_default().split_ascii_whitespace().any(|name| name == "localhost")
    });
    with(if has_localhost { "" } else { LOCALHOST }, &[], lines) + of_host
}

/// Replaces the lines in `ours` with `wanted`. All other lines stay.
fn with(text: &str, ours: &[String], wanted: &[String]) -> String {
    let is_ours = |line: &str| ours.iter().chain(wanted).any(|own| own == line);
    let (mut before, mut after, mut seen) = (Vec::new(), Vec::new(), false);
    for line in text.lines() {
        match (is_ours(line), seen) {
            (true, _) => seen = true,
            (false, false) => before.push(line),
            (false, true) => after.push(line),
        }
    }
    let lines = before.into_iter().chain(wanted.iter().map(String::as_str)).chain(after);
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Deletes the list of Shoal's lines at a start, because `/etc/hosts` is then written from scratch.
pub(crate) fn forget(dir: &Dir) -> io::Result<()> {
    match fs::remove_file(dir.at(OURS)) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Replaces our lines in the file with `wanted`. `at_start` are the lines with which the container started.
pub(crate) fn set(at_start: &[String], dir: &Dir, wanted: &[String]) -> io::Result<()> {
    let mut ours = match fs::read_to_string(dir.at(OURS)) {
        Ok(text) => text.lines().map(str::to_owned).collect(),
        Err(e) if e.kind() == io::ErrorKind::NotFound => at_start.to_vec(),
        Err(e) => return Err(e),
    };
    let text = String::from_utf8_lossy(&fs::read(dir.at(FILE))?).into_owned();
    let new = with(&text, &ours, wanted);
    if new == text {
        return Ok(());
    }
    ours.extend(wanted.iter().filter(|line| !ours.contains(line)).cloned().collect::<Vec<_>>());
    note(dir, &ours)?;
    let file = OpenOptions::new().write(true).open(dir.at(FILE))?;
    // Do not truncate the file first, so that a concurrent reader finds too many lines, not none.
    file.write_all_at(new.as_bytes(), 0)?;
    file.set_len(new.len() as u64)?;
    note(dir, wanted)
}

fn note(dir: &Dir, lines: &[String]) -> io::Result<()> {
    let text: String = lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
    durable::replace(&dir.at(OURS), text.as_bytes()).map_err(durable::Error::into_io)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(of: &[&str]) -> Vec<String> {
        of.iter().map(|line| (*line).to_owned()).collect()
    }

    #[test]
    fn lines_of_a_writer_that_died_are_still_ours() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = Dir(temporary.path().to_owned());
        let read = || fs::read_to_string(dir.at(FILE)).unwrap();
        let inode = || std::os::unix::fs::MetadataExt::ino(&fs::metadata(dir.at(FILE)).unwrap());
        let [one, two, three] = ["10.0.0.2\tweb", "10.0.1.2\tweb", "10.0.2.2\tweb"].map(|line| lines(&[line]));
        fs::write(dir.at(FILE), first(&one)).unwrap();
        let before = inode();
        // The writer had listed its new lines, and then died before or after writing them.
        for written in [false, true] {
            note(&dir, &[one.clone(), two.clone()].concat()).unwrap();
            if written {
                fs::write(dir.at(FILE), first(&two)).unwrap();
            }
            set(&one, &dir, &three).unwrap();
            assert_eq!(read(), first(&three), "{written}");
            set(&one, &dir, &one).unwrap();
            assert_eq!(read(), first(&one), "{written}");
        }
        assert_eq!(inode(), before, "the container would not see another file");
        forget(&dir).unwrap();
        forget(&dir).unwrap();
    }

    #[test]
    fn on_the_hosts_network_extra_hosts_come_before_the_hosts_own() {
        let of_host = "127.0.0.1 localhost\n192.0.2.1 db\n";
        assert_eq!(first_with_hosts(&[], of_host), of_host);
        assert_eq!(first_with_hosts(&lines(&["192.0.2.2\tdb"]), of_host), format!("192.0.2.2\tdb\n{of_host}"));
        assert_eq!(first_with_hosts(&[], "# localhost\n"), format!("{LOCALHOST}# localhost\n"));
    }

    #[test]
    fn our_lines_are_replaced_in_place_and_others_stay() {
        let (one, two) = (lines(&["10.0.0.2\tweb"]), lines(&["10.0.0.2\tweb", "10.0.1.2\tweb"]));
        let text = first(&one) + "192.0.2.1\tmine\n";
        let both = with(&text, &one, &two);
        assert_eq!(both, format!("{LOCALHOST}10.0.0.2\tweb\n10.0.1.2\tweb\n192.0.2.1\tmine\n"));
        assert_eq!(with(&both, &two, &one), text);
        assert_eq!(with(&text, &one, &one), text, "nothing to do");
        assert_eq!(with(&text, &one, &[]), format!("{LOCALHOST}192.0.2.1\tmine\n"));
        // An emptied file gets our lines. A missing final newline is added.
        assert_eq!(with("", &one, &two), "10.0.0.2\tweb\n10.0.1.2\tweb\n");
        assert_eq!(with("192.0.2.1\tmine", &[], &one), "192.0.2.1\tmine\n10.0.0.2\tweb\n");
    }
}
