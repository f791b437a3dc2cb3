//! Controls which devices a container may open on cgroup v2, which has no file for that. A BPF program decides each
//! time that a process of the cgroup opens or creates a device. Version 1 has the `devices` hierarchy instead.

#![allow(unsafe_code, reason = "bpf(2) takes a pointer, and no library that calls it does without libelf")]

use std::{
    fs::File,
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
    path::Path,
};

use crate::devices::Node;

/// The character devices that every container may use, as with Docker: null, zero, full, random, urandom, tty, console,
/// ptmx, and all of pts. By major and minor number.
const ALLOWED: &[(u32, Option<u32>)] = &[
    (1, Some(3)),
    (1, Some(5)),
    (1, Some(7)),
    (1, Some(8)),
    (1, Some(9)),
    (5, Some(0)),
    (5, Some(1)),
    (5, Some(2)),
    (136, None),
];

/// These constants are from linux/bpf.h.
const BPF_PROG_LOAD: i32 = 5;
const BPF_PROG_ATTACH: i32 = 8;
const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const BPF_CGROUP_DEVICE: u32 = 6;
/// With this flag, the programs of parent cgroups, for example systemd's, run too.
const BPF_F_ALLOW_MULTI: u32 = 2;
const BPF_DEVCG_ACC_MKNOD: i32 = 1;
const BPF_DEVCG_ACC_READ: i32 = 2;
const BPF_DEVCG_ACC_WRITE: i32 = 4;
const BPF_DEVCG_DEV_BLOCK: i32 = 1;
const BPF_DEVCG_DEV_CHAR: i32 = 2;

/// The first fields of the kernel's `union bpf_attr` for `BPF_PROG_LOAD`.
#[derive(Default)]
#[repr(C)]
struct Load {
    kind: u32,
    instructions: u32,
    program: u64,
    license: u64,
    log_level: u32,
    log_bytes: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
}

/// The first fields of the kernel's `union bpf_attr` for `BPF_PROG_ATTACH`.
#[repr(C)]
struct Attach {
    target: u32,
    program: u32,
    kind: u32,
    flags: u32,
}

/// A program that is loaded into the kernel but not attached yet.
#[derive(Debug)]
pub(crate) struct Filter(OwnedFd);

impl Filter {
    /// Loads the device filter. Fails if the kernel does not support such BPF programs, and with EPERM in a user namespace.
    pub(crate) fn load(devices: &[Node]) -> io::Result<Self> {
        let program = program(ALLOWED, devices);
        let load = Load {
            kind: BPF_PROG_TYPE_CGROUP_DEVICE,
            instructions: u32::try_from(program.len()).unwrap_or(u32::MAX),
            program: program.as_ptr() as u64,
            license: c"Apache-2.0".as_ptr() as u64,
            ..Load::default()
        };
        // SAFETY: `load` contains the first fields of the kernel's structure, and its size is passed; the kernel takes
        // the rest as zero. It points to the program and to a NUL-terminated text, both of which outlive the call.
        let fd = unsafe { nix::libc::syscall(nix::libc::SYS_bpf, BPF_PROG_LOAD, &raw const load, size_of::<Load>()) };
        let fd = i32::try_from(fd).ok().filter(|fd| *fd >= 0).ok_or_else(io::Error::last_os_error)?;
        // SAFETY: the kernel has just returned this descriptor, and nobody else owns it.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(fd) }))
    }

    /// Applies the program to all processes in this cgroup and those below, until the cgroup is removed.
    pub(crate) fn attach(&self, cgroup: &Path) -> io::Result<()> {
        let cgroup = File::open(cgroup)?;
        let number = |fd: i32| u32::try_from(fd).map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e));
        let attach = Attach {
            target: number(cgroup.as_raw_fd())?,
            program: number(self.0.as_raw_fd())?,
            kind: BPF_CGROUP_DEVICE,
            flags: BPF_F_ALLOW_MULTI,
        };
        // SAFETY: as above; both descriptors are open during the call.
        let done =
            unsafe { nix::libc::syscall(nix::libc::SYS_bpf, BPF_PROG_ATTACH, &raw const attach, size_of::<Attach>()) };
        if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}

/// One instruction: the operation, its registers, the jump distance, and the constant.
const fn instruction(code: u8, to: u8, from: u8, jump: u16, constant: i32) -> u64 {
    (code as u64) | ((to as u64 | (from as u64) << 4) << 8) | ((jump as u64) << 16) | ((constant as u32 as u64) << 32)
}

const LOAD_WORD: u8 = 0x61;
const AND: u8 = 0x54;
const SHIFT_RIGHT: u8 = 0x74;
const COPY: u8 = 0xbf;
const SET: u8 = 0xb7;
const JUMP_IF_NOT: u8 = 0x55;
const EXIT: u8 = 0x95;

const ANSWER: u8 = 0;
/// `struct bpf_cgroup_dev_ctx`: access (upper half) and type (lower half), major, minor.
const CONTEXT: u8 = 1;
const KIND: u8 = 2;
const ACCESS: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;

/// Builds the BPF program. It allows creating a node for any device, as Docker does, because only opening one matters.
/// It allows opening only the `allowed` character devices, and the `chosen` devices with their access.
fn program(allowed: &[(u32, Option<u32>)], chosen: &[Node]) -> Vec<u64> {
    let answer = |yes: bool| [instruction(SET, ANSWER, 0, 0, i32::from(yes)), instruction(EXIT, 0, 0, 0, 0)];
    let constant = |number: u32| i32::from_ne_bytes(number.to_ne_bytes());
    let mut out = vec![
        instruction(LOAD_WORD, KIND, CONTEXT, 0, 0),
        instruction(COPY, ACCESS, KIND, 0, 0),
        instruction(SHIFT_RIGHT, ACCESS, 0, 0, 16),
        instruction(AND, KIND, 0, 0, 0xffff),
        instruction(LOAD_WORD, MAJOR, CONTEXT, 4, 0),
        instruction(LOAD_WORD, MINOR, CONTEXT, 8, 0),
        instruction(JUMP_IF_NOT, ACCESS, 0, 2, BPF_DEVCG_ACC_MKNOD),
    ];
    out.extend(answer(true));
    for device in chosen {
        let kind = if device.is_block { BPF_DEVCG_DEV_BLOCK } else { BPF_DEVCG_DEV_CHAR };
        let bits = [('m', BPF_DEVCG_ACC_MKNOD), ('r', BPF_DEVCG_ACC_READ), ('w', BPF_DEVCG_ACC_WRITE)];
        let refused = bits.iter().filter(|(letter, _)| !device.access.contains(*letter)).map(|(_, bit)| bit).sum();
        out.extend([
            instruction(JUMP_IF_NOT, KIND, 0, 7, kind),
            instruction(JUMP_IF_NOT, MAJOR, 0, 6, constant(device.major)),
            instruction(JUMP_IF_NOT, MINOR, 0, 5, constant(device.minor)),
            // The result register serves as scratch space until the end.
            instruction(COPY, ANSWER, ACCESS, 0, 0),
            instruction(AND, ANSWER, 0, 0, refused),
            instruction(JUMP_IF_NOT, ANSWER, 0, 2, 0),
        ]);
        out.extend(answer(true));
    }
    out.push(instruction(JUMP_IF_NOT, KIND, 0, 0, BPF_DEVCG_DEV_CHAR));
    let kind = out.len() - 1;
    for (major, minor) in allowed {
        let over = if minor.is_some() { 3 } else { 2 };
        out.push(instruction(JUMP_IF_NOT, MAJOR, 0, over, constant(*major)));
        out.extend(minor.map(|minor| instruction(JUMP_IF_NOT, MINOR, 0, 2, constant(minor))));
        out.extend(answer(true));
    }
    // Devices other than character devices jump to the refusal below.
    let jump = u16::try_from(out.len() - kind - 1).unwrap_or(u16::MAX);
    out[kind] = instruction(JUMP_IF_NOT, KIND, 0, jump, BPF_DEVCG_DEV_CHAR);
    out.extend(answer(false));
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::devices;
    use std::{fs, os::unix::process::CommandExt as _, path::PathBuf, process::Command};

    /// The mount point of cgroup v2, even if version 1 is mounted too.
    fn unified() -> PathBuf {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let of_v2 = |line: &str| {
            let mut fields = line.split(' ').skip(1);
            let at = fields.next()?;
            (fields.next()? == "cgroup2").then(|| at.into())
        };
        mounts.lines().find_map(of_v2).expect("cgroup v2 is mounted")
    }

    struct Group(PathBuf);

    impl Drop for Group {
        fn drop(&mut self) {
            let _ = fs::remove_dir(&self.0);
        }
    }

    /// Lists the devices that a process in a cgroup with this filter can read, and whether it can write to the kernel's
    /// log.
    fn opened(chosen: &[Node], name: &str) -> Vec<String> {
        let group = Group(unified().join(format!("shdev{}{name}", std::process::id())));
        fs::create_dir(&group.0).unwrap();
        Filter::load(chosen).unwrap().attach(&group.0).unwrap();
        // systemd mounts /tmp with `nodev`.
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        // kmsg is 1:11, and root with all capabilities needs nothing else to open it.
        let script = format!(
            "echo $$ > {0}/cgroup.procs; cd {1}; mknod null c 1 3 && mknod kmsg c 1 11 && mknod loop b 7 0 || exit 9
             for d in null kmsg loop; do (: < $d) 2>/dev/null && echo $d; done; : < /dev/zero && echo zero
             (: >> kmsg) 2>/dev/null && echo written
             echo $$ > {2}/cgroup.procs",
            group.0.display(),
            dir.path().display(),
            unified().display(),
        );
        let ended = Command::new("sh").args(["-c", &script]).process_group(0).output().unwrap();
        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
        String::from_utf8_lossy(&ended.stdout).lines().map(str::to_owned).collect()
    }

    #[test]
    fn processes_of_the_cgroup_open_only_the_default_devices_and_those_that_were_chosen() {
        assert_eq!(opened(&[], "a"), ["null", "zero"]);
        let chosen = |text: &str| devices::chosen(&[text.parse().unwrap()]).unwrap();
        assert_eq!(opened(&chosen("/dev/kmsg:r"), "b"), ["null", "kmsg", "zero"]);
        assert_eq!(opened(&chosen("/dev/kmsg"), "c"), ["null", "kmsg", "zero", "written"]);
    }
}
