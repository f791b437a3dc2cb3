//! The memory of this host, proc_meminfo(5).

use std::{fs, io};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HostMemory {
    pub total_bytes: u64,
    /// What is free, or is a cache that the kernel can drop.
    pub available_bytes: u64,
}

impl HostMemory {
    pub fn read() -> io::Result<Self> {
        Self::parse(&fs::read_to_string("/proc/meminfo")?).ok_or_else(|| io::Error::other("it has no MemTotal"))
    }

    fn parse(meminfo: &str) -> Option<Self> {
        let bytes = |name| {
            let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
            line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
        };
        Some(Self { total_bytes: bytes("MemTotal:")?, available_bytes: bytes("MemAvailable:").unwrap_or(0) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_counts_as_available() {
        let read = HostMemory::parse("MemTotal:  1000 kB\nMemFree:  100 kB\nMemAvailable:  750 kB\n");
        assert_eq!(read, Some(HostMemory { total_bytes: 1000 << 10, available_bytes: 750 << 10 }));
        assert_eq!(HostMemory::parse("MemFree: 1 kB\n"), None);
    }
}
