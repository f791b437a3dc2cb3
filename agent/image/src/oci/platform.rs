//! Which platforms this host runs, and which of them it prefers.
//!
//! The order is containerd's: the highest variant that the processor has, then the lower ones, then the 32-bit sibling.

use shoal_common::Platform;
use std::{fs, path::Path, sync::LazyLock};

/// Where the kernel lists its emulators.
const BINFMT_MISC: &str = "/proc/sys/fs/binfmt_misc";

/// Each variant with the flags of /proc/cpuinfo that it needs beyond the one before it.
type Levels = &'static [(&'static str, &'static str)];

/// The micro-architecture levels of the x86-64 psABI.
const AMD64: Levels = &[
    ("v1", ""),
    ("v2", "cx16 lahf_lm pni popcnt sse4_1 sse4_2 ssse3"),
    ("v3", "abm avx avx2 bmi1 bmi2 f16c fma movbe xsave"),
    ("v4", "avx512bw avx512cd avx512dq avx512f avx512vl"),
];
const ARM64: Levels = &[
    ("v8", ""),
    ("v8.1", "asimdrdm atomics crc32"),
    ("v8.2", "dcpop"),
    ("v8.3", "fcma jscvt lrcpc"),
    ("v8.4", "flagm ilrcpc uscat"),
    ("v8.5", "flagm2 frint sb"),
    ("v9", "sve2"),
];
const ARM: Levels = &[("v5", ""), ("v6", "tls"), ("v7", "vfpv3"), ("v8", "crc32")];

static HOST: LazyLock<Processor> =
    LazyLock::new(|| Processor::new(architecture(), &fs::read_to_string("/proc/cpuinfo").unwrap_or_default()));

/// This host's architecture, as it is called in image indexes.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        "loongarch64" => "loong64",
        other => other,
    }
}

/// What a processor runs: architectures and variants, the best first.
#[derive(Debug)]
pub(crate) struct Processor(Vec<(&'static str, &'static str)>);

impl Processor {
    pub(crate) fn of_this_host() -> &'static Self {
        &HOST
    }

    pub(crate) fn new(architecture: &'static str, cpuinfo: &str) -> Self {
        let fields = cpuinfo.lines().filter_map(|line| line.split_once(':'));
        let flags = fields.filter(|(name, _)| matches!(name.trim(), "flags" | "Features")).take(1);
        let flags: Vec<&str> = flags.flat_map(|(_, flags)| flags.split_whitespace()).collect();
        let (levels, sibling): (Levels, &[_]) = match architecture {
            "amd64" => (AMD64, &[("386", "")]),
            "arm64" => (ARM64, &[("arm", "v8"), ("arm", "v7"), ("arm", "v6"), ("arm", "v5")]),
            "arm" => (ARM, &[]),
            _ => (&[("", "")], &[]),
        };
        let reached = levels.iter().take_while(|(_, needs)| needs.split_whitespace().all(|flag| flags.contains(&flag)));
        let mut runs: Vec<_> = reached.map(|(variant, _)| (architecture, *variant)).collect();
        runs.reverse();
        runs.extend(sibling);
        Self(runs)
    }

    /// Ranks a platform; lower is better. Returns `None` if this processor cannot run it.
    pub(crate) fn rank(&self, platform: &Platform) -> Option<usize> {
        let architecture = (platform.os() == "linux").then_some(platform.architecture())?;
        let variant = match (architecture, platform.variant().unwrap_or_default()) {
            ("amd64", "") => "v1",
            ("arm64", "" | "8" | "v8.0") => "v8",
            ("arm64", "9" | "9.0" | "v9.0") => "v9",
            ("arm", "" | "7") => "v7",
            (_, variant) => variant,
        };
        let is_a_level = match architecture {
            "amd64" => AMD64.iter().any(|(level, _)| *level == variant),
            "arm64" => variant.starts_with("v8.") || variant.starts_with("v9"),
            "arm" => ARM.iter().any(|(level, _)| *level == variant),
            _ => false,
        };
        // An unknown variant, such as amd64/v8 from a careless builder, is the last choice.
        let last = (!is_a_level && self.0.iter().any(|(own, _)| *own == architecture)).then_some(self.0.len());
        self.0.iter().position(|own| *own == (architecture, variant)).or(last)
    }
}

impl std::fmt::Display for Processor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (architecture, variant) = self.0.first().copied().unwrap_or_default();
        f.write_str(format!("linux/{architecture}/{variant}").trim_end_matches('/'))
    }
}

/// Whether the kernel has an emulator for this platform's programs.
pub(crate) fn is_emulated(platform: &Platform) -> bool {
    has_emulator(Path::new(BINFMT_MISC), platform)
}

fn has_emulator(binfmt_misc: &Path, platform: &Platform) -> bool {
    // `e_machine` of an ELF header (elf(5)), in the byte order of the file.
    let machine = match platform.architecture() {
        "386" => "0300",
        "amd64" => "3e00",
        "arm" => "2800",
        "arm64" => "b700",
        "loong64" => "0201",
        "mips64le" => "0800",
        "ppc64le" => "1500",
        "riscv64" => "f300",
        "s390x" => "0016",
        _ => return false,
    };
    let enabled = |path: &Path| fs::read_to_string(path).ok().filter(|text| text.starts_with("enabled"));
    let handles = |entry: String| {
        let magic = entry.lines().find_map(|line| line.strip_prefix("magic ")).unwrap_or_default();
        magic.starts_with("7f454c46") && magic.get(36..40) == Some(machine)
    };
    let entries = fs::read_dir(binfmt_misc).into_iter().flatten().flatten();
    platform.os() == "linux"
        && enabled(&binfmt_misc.join("status")).is_some()
        && entries.filter_map(|entry| enabled(&entry.path())).any(handles)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_variant_that_the_processor_has_is_preferred() {
        let v2 = "processor\t: 0\nflags\t\t: fpu cx16 lahf_lm pni popcnt sse4_1 sse4_2 ssse3 avx\n";
        let v3 = format!("{} abm avx2 bmi1 bmi2 f16c fma movbe xsave avx512f", v2.trim_end());
        let graviton2 = "Features\t: fp asimd crc32 atomics asimdrdm lrcpc dcpop";
        for (architecture, cpuinfo, offered, chosen) in [
            ("amd64", "", "amd64/v4 amd64/v2 386 amd64", "amd64 386"),
            ("amd64", v2, "amd64/v4 amd64/v3 amd64 amd64/v2 arm64", "amd64/v2 amd64"),
            ("amd64", &v3, "amd64/v8 amd64/v4 amd64/v1 amd64/v3", "amd64/v3 amd64/v1 amd64/v8"),
            (
                "arm64",
                graviton2,
                "arm/v6 arm arm64/v9 arm64/v8.7 arm64/v8 arm64/v8.2",
                "arm64/v8.2 arm64/v8 arm arm/v6",
            ),
            ("arm", "Features\t: half thumb vfp tls", "arm64 arm/v7 arm/v5 arm/v6", "arm/v6 arm/v5"),
            ("riscv64", "", "amd64 riscv64/rva20u64 riscv64", "riscv64 riscv64/rva20u64"),
        ] {
            let processor = Processor::new(architecture, cpuinfo);
            let rank = |name: &str| processor.rank(&format!("linux/{name}").parse().unwrap());
            let mut runs: Vec<&str> = offered.split(' ').filter(|name| rank(name).is_some()).collect();
            runs.sort_by_key(|name| rank(name));
            assert_eq!(runs.join(" "), chosen, "{processor}");
            assert_eq!(processor.rank(&format!("windows/{architecture}").parse().unwrap()), None);
        }
    }

    #[test]
    fn an_emulator_counts_for_its_own_architecture_while_it_is_enabled() {
        let dir = tempfile::tempdir().unwrap();
        let entry = "interpreter /usr/bin/qemu\nflags: POF\noffset 0\nmagic 7f454c460201010000000000000000000200b700\n";
        for (status, own, platform, runs) in [
            ("enabled", "enabled", "linux/arm64", true),
            ("enabled", "enabled", "linux/riscv64", false),
            ("enabled", "enabled", "windows/arm64", false),
            ("enabled", "disabled", "linux/arm64", false),
            ("disabled", "enabled", "linux/arm64", false),
        ] {
            fs::write(dir.path().join("status"), status).unwrap();
            fs::write(dir.path().join("qemu-aarch64"), format!("{own}\n{entry}")).unwrap();
            assert_eq!(has_emulator(dir.path(), &platform.parse().unwrap()), runs, "{status} {own} {platform}");
        }
    }
}
