//! Fuzzes the unpacking of layers and volumes. It needs root, as unpacking does.
//!
//! Each input is unpacked by a thread whose root is a new temporary directory. So an escape cannot reach this machine's
//! files, and the test sees it in that directory.

use nix::{
    sched::{CloneFlags, unshare},
    unistd::{chdir, chroot},
};
use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::fs::MetadataExt as _,
    thread,
    time::SystemTime,
};
use tar::{EntryType, Header};

use super::*;

/// Archives in a short notation, so that a changed byte changes a name and not the padding. A line is an entry: the
/// letter of its type, its name, and its link or content. In the content of `x`, commas separate the records.
const SCRIPTS: [&str; 9] = [
    "5 a\n0 a/f text\n1 a/g a/f\n2 l a\n0 l/h text\n6 pipe\n3 null\n0 a",
    "2 l /\n0 l/victim text\n2 m ../victim\n0 m text\n2 n /victim\n1 o n",
    "2 l ..\n5 l/d\n5 a\n2 a /\n5 a/layer\n1 h l/victim\n0 ../victim",
    "5 a/b\n2 a ..\n0 a/.wh.victim\n0 a/.wh..wh..opq\n0 .wh.c\n0 c/d text\n0 .wh.c",
    "x p path=a/b,uid=7,mtime=-1.5,SCHILY.xattr.user.a=b\n0 f text\nx p linkpath=/victim\n2 l x",
    "x p GNU.sparse.size=9000,GNU.sparse.offset=4096,GNU.sparse.numbytes=4\n0 f text",
    "x p GNU.sparse.major=1,GNU.sparse.realsize=9,GNU.sparse.name=s\n0 f 0",
    "L p a/long/name\nK p ../victim\n2 l x\ng p a=b\nS s",
    "5 .\n5 a\n0 a/f\n2 a/l ../a\n5 a/l/l/b\n2 a/l .",
];

fn archive(script: &[u8]) -> Vec<u8> {
    let mut tar = Vec::new();
    for line in script.split(|byte| *byte == b'\n') {
        let mut words = line.splitn(3, |byte| *byte == b' ');
        let [kind, name, rest] = [(); 3].map(|()| words.next().unwrap_or_default());
        let kind = kind.first().copied().unwrap_or_default();
        let content = match kind {
            b'1'..=b'6' => Vec::new(),
            b'x' => rest.split(|byte| *byte == b',').flat_map(record).collect(),
            _ => rest.to_vec(),
        };
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::new(kind));
        header.set_size(content.len() as u64);
        header.set_mode(0o4751);
        header.set_uid(42);
        let old = header.as_old_mut();
        for (field, text) in [(&mut old.name, name), (&mut old.linkname, rest)] {
            field.iter_mut().zip(text).for_each(|(to, from)| *to = *from);
        }
        header.set_cksum();
        tar.extend_from_slice(header.as_bytes());
        tar.extend_from_slice(&content);
        tar.resize(tar.len().next_multiple_of(512), 0);
    }
    tar.extend_from_slice(&[0; 512]);
    tar
}

fn record(pair: &[u8]) -> Vec<u8> {
    [format!("{:06} ", pair.len() + 8).as_bytes(), pair, b"\n"].concat()
}

fn with_checksums(archive: &[u8]) -> Vec<u8> {
    let mut archive = archive.to_vec();
    for block in archive.as_chunks_mut::<512>().0.iter_mut().filter(|block| block[257..].starts_with(b"ustar")) {
        let mut header = Header::from_byte_slice(block).clone();
        header.set_cksum();
        block.copy_from_slice(header.as_bytes());
    }
    archive
}

/// Records all that an archive could change outside of its directory.
fn outside(jail: &Path) -> impl PartialEq + std::fmt::Debug + use<> {
    let files = [jail.to_owned(), jail.join("victim")].map(|path| {
        let file = fs::symlink_metadata(&path).unwrap();
        let attributes = rustix::fs::llistxattr(&path, &mut [0_u8; 1024]);
        (file.ino(), file.mode(), file.uid(), file.gid(), file.nlink(), file.len(), file.mtime(), attributes)
    });
    (files, fs::read_dir(jail).unwrap().count())
}

/// The first byte of an input has flags: 1 for a raw archive instead of a script, 2 for a volume, 4 for a user
/// namespace.
#[test]
fn layer() {
    let mut seeds = Vec::new();
    for script in SCRIPTS.map(str::as_bytes) {
        seeds.extend([b"0", b"2", b"4"].map(|form| [form, script].concat()));
        seeds.push([b"1", &archive(script)[..]].concat());
    }
    let plain = archive(SCRIPTS[0].as_bytes());
    let mut gzip = flate2::write::GzEncoder::new(b"1".to_vec(), flate2::Compression::fast());
    gzip.write_all(&plain).unwrap();
    seeds.extend([gzip.finish().unwrap(), [b"3", &zstd::encode_all(&plain[..], 1).unwrap()[..]].concat()]);

    let mut unpacked = 0;
    shoal_fuzz::run(&seeds, 600, |input| {
        let Some((form, rest)) = input.split_first() else { return };
        let archive = if form & 1 == 0 { archive(rest) } else { with_checksums(rest) };
        let ids = if form & 4 == 0 { Ids::all() } else { Ids::roots_alone() };
        let jail = tempfile::tempdir().unwrap();
        fs::create_dir(jail.path().join("layer")).unwrap();
        for file in [File::create(jail.path().join("victim")), File::open(jail.path())] {
            file.unwrap().set_modified(SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(12_345)).unwrap();
        }
        let before = outside(jail.path());
        let in_jail = || {
            unshare(CloneFlags::CLONE_FS).and_then(|()| chroot(jail.path())).and_then(|()| chdir("/")).unwrap();
            match form & 2 {
                0 => unpack(&archive[..], Path::new("/layer"), "test", &ids).ok(),
                _ => unpack_volume(&archive[..], Path::new("/layer"), &ids).ok().and(None),
            }
        };
        let found = thread::scope(|scope| scope.spawn(in_jail).join().unwrap());
        assert_eq!(outside(jail.path()), before, "something outside of the layer has changed");
        if let Some(found) = found {
            let mut whole = Vec::new();
            decompress(&archive[..]).unwrap().read_to_end(&mut whole).unwrap();
            assert_eq!(found, digest(&whole));
            unpacked += 1;
        }
    });
    assert!(unpacked > 0 || std::env::var_os("SHOAL_FUZZ_INPUT").is_some(), "no archive was unpacked");
}
