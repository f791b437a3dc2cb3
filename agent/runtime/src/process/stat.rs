//! The status line of a process, proc_pid_stat(5).

use std::{fmt::Display, fs, io, str::FromStr};

/// The fields that follow the name of the process.
#[derive(Debug)]
pub struct ProcessStat(String);

impl ProcessStat {
    /// `pid` is a number, or `self`. Returns `None` if there is no such process.
    pub fn read(pid: impl Display) -> io::Result<Option<Self>> {
        match fs::read(format!("/proc/{pid}/stat")) {
            Ok(line) => Ok(Some(Self::parse(&line))),
            // ESRCH: the process has ended between open and read.
            Err(e) if e.kind() == io::ErrorKind::NotFound || e.raw_os_error() == Some(nix::libc::ESRCH) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// The second field is a name in parentheses, which may contain any byte.
    fn parse(line: &[u8]) -> Self {
        Self(String::from_utf8_lossy(line.rsplit(|byte| *byte == b')').next().unwrap_or_default()).into_owned())
    }

    /// The field with this number in proc_pid_stat(5), from 3 on.
    pub(crate) fn field<T: FromStr>(&self, number: usize) -> Option<T> {
        self.0.split_ascii_whitespace().nth(number.checked_sub(3)?)?.parse().ok()
    }

    pub fn state(&self) -> Option<char> {
        self.field(3)
    }

    pub(crate) fn parent(&self) -> Option<i32> {
        self.field(4)
    }

    pub(crate) fn session(&self) -> Option<i32> {
        self.field(6)
    }

    /// When the process started, in clock ticks since boot.
    pub fn start_ticks(&self) -> Option<u64> {
        self.field(22)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_contain_parentheses_blanks_and_any_byte() {
        let stat = ProcessStat::parse(b"7 (a) Z 1 \xff(b) S 1 6 5 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 998 1 2 3\n");
        let read = (stat.state(), stat.parent(), stat.session(), stat.start_ticks());
        assert_eq!(read, (Some('S'), Some(1), Some(5), Some(998)));
    }
}
