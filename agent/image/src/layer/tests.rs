use super::*;
use std::{
    fs,
    os::unix::fs::{FileExt as _, FileTypeExt as _, MetadataExt as _},
    process::Command,
};
use tar::{Builder, EntryType, Header};

/// A device, a setuid file of user 42, a whiteout, and an opaque directory.
fn archive() -> Vec<u8> {
    let mut tar = Builder::new(Vec::new());
    let entries: [(&str, EntryType); 5] = [
        ("null", EntryType::Char),
        ("su", EntryType::Regular),
        (".wh.gone", EntryType::Regular),
        ("opaque", EntryType::Directory),
        ("opaque/.wh..wh..opq", EntryType::Regular),
    ];
    for (path, kind) in entries {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o4755);
        header.set_size(0);
        header.set_uid(42);
        header.set_gid(42);
        if kind == EntryType::Char {
            header.set_device_major(1).unwrap();
            header.set_device_minor(3).unwrap();
        }
        tar.append_data(&mut header, path, io::empty()).unwrap();
    }
    tar.into_inner().unwrap()
}

#[test]
fn owners_and_marks_depend_on_the_user_namespace() {
    for (ids, owner, opaque) in
        [(Ids::all(), 42, "trusted.overlay.opaque"), (Ids::roots_alone(), 0, "user.overlay.opaque")]
    {
        let dir = tempfile::tempdir().unwrap();
        unpack(&archive()[..], dir.path(), "test", &ids).unwrap();
        let found = |name: &str| fs::symlink_metadata(dir.path().join(name));
        let su = found("su").unwrap();
        assert_eq!((su.uid(), su.gid(), su.mode() & 0o7777), (owner, owner, 0o4755), "{ids:?}");
        assert_eq!(found("null").unwrap().rdev(), rustix::fs::makedev(1, 3), "{ids:?}");
        assert!(found("gone").unwrap().file_type().is_char_device(), "a whiteout in both cases");
        let mut value = [0; 8];
        let place = dir.path().join("opaque");
        assert_eq!(rustix::fs::lgetxattr(&place, opaque, &mut value), Ok(1), "{ids:?}");
    }
}

#[test]
fn a_layer_that_is_packed_again_has_its_whiteouts_and_no_entry_for_implied_directories() {
    let again = |archive: &[u8]| {
        let (dir, mut packed) = (tempfile::tempdir().unwrap(), Vec::new());
        unpack(archive, dir.path(), "test", &Ids::all()).unwrap();
        pack_layer(dir.path(), &mut packed, &Ids::all()).unwrap();
        let mut packed = Reader::new(&packed[..]);
        std::iter::from_fn(|| packed.next_entry().unwrap())
            .map(|entry| entry.path.display().to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(again(&archive()), [".wh.gone", "null", "opaque", "opaque/.wh..wh..opq", "su"]);
    assert_eq!(again(&of(&[("tmp/x", EntryType::Regular, "")])), ["tmp/x"]);
}

#[test]
fn an_image_cannot_set_attributes_of_overlayfs() {
    let mut tar = Builder::new(Vec::new());
    let mut capability = vec![1, 0, 0, 2];
    capability.resize(20, 0);
    let attributes: [(&str, &[u8]); 6] = [
        ("trusted.overlay.redirect", b"/etc"),
        ("trusted.mine", b"x"),
        ("user.overlay.opaque", b"y"),
        ("user.overlay.metacopy", b""),
        ("user.mine", b"kept"),
        ("security.capability", &capability),
    ];
    let names: Vec<String> = attributes.iter().map(|(name, _)| format!("SCHILY.xattr.{name}")).collect();
    for (path, kind) in [("file", EntryType::Regular), ("dir", EntryType::Directory)] {
        let has = |name: &str| kind == EntryType::Regular || name != "SCHILY.xattr.security.capability";
        let mut pax = Vec::new();
        for (name, (_, value)) in names.iter().zip(&attributes).filter(|(name, _)| has(name)) {
            // "LENGTH NAME=VALUE\n", where the length includes itself.
            let rest = name.len() + value.len() + 3;
            let length = (rest + 1..).find(|n| n.to_string().len() + rest == *n).unwrap();
            pax.extend(format!("{length} {name}=").into_bytes());
            pax.extend_from_slice(value);
            pax.push(b'\n');
        }
        let mut header = Header::new_ustar();
        header.set_entry_type(EntryType::XHeader);
        header.set_size(pax.len() as u64);
        tar.append_data(&mut header, "pax", pax.as_slice()).unwrap();
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_size(0);
        header.set_mtime(1_000_000_000);
        header.set_uid(0);
        header.set_gid(0);
        tar.append_data(&mut header, path, io::empty()).unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    unpack(&tar.into_inner().unwrap()[..], dir.path(), "test", &Ids::all()).unwrap();
    for (path, kept) in [("file", &["security.capability", "user.mine"][..]), ("dir", &["user.mine"])] {
        let mut names = [0; 512];
        let length = rustix::fs::llistxattr(dir.path().join(path), &mut names).unwrap();
        let mut names: Vec<&str> = str::from_utf8(&names[..length]).unwrap().split_terminator('\0').collect();
        names.retain(|name| *name != "security.selinux");
        names.sort_unstable();
        assert_eq!(names, kept, "{path}");
        assert_eq!(fs::metadata(dir.path().join(path)).unwrap().mtime(), 1_000_000_000, "{path}");
    }
}

#[test]
fn a_bomb_is_refused_before_it_fills_the_disk() {
    // The archive has 64 MiB of zeros in 64 KiB. Unpacking fails soon after the size up to which any ratio is accepted.
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(2));
    let mut header = Header::new_gnu();
    header.set_size(64 << 20);
    header.set_path("bomb").unwrap();
    header.set_mode(0o644);
    header.set_cksum();
    io::Write::write_all(&mut packed, header.as_bytes()).unwrap();
    io::copy(&mut io::repeat(0).take(64 << 20), &mut packed).unwrap();
    let packed = packed.finish().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let refused = unpack(&packed[..], dir.path(), "bomb", &Ids::all()).unwrap_err();
    assert!(shoal_common::chain(&refused).contains("100 times its size"), "{refused:?}");
    let written = fs::metadata(dir.path().join("bomb")).unwrap().len();
    assert!(written <= 9 << 20, "{written}");
}

fn unpacked(archive: &[u8]) -> Result<tempfile::TempDir, String> {
    let dir = tempfile::tempdir().unwrap();
    unpack(archive, dir.path(), "test", &Ids::all()).map(|_| dir).map_err(|e| shoal_common::chain(&e))
}

/// Entries with a name, a type, and data or the target of a link.
fn of(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
    let mut tar = Builder::new(Vec::new());
    for (name, kind, text) in entries {
        let mut header = Header::new_gnu();
        header.set_entry_type(*kind);
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        let data = if kind.is_hard_link() || kind.is_symlink() { "" } else { text };
        if data.is_empty() {
            header.set_link_name_literal(text).unwrap();
        }
        header.set_size(data.len() as u64);
        header.set_cksum();
        tar.append(&header, data.as_bytes()).unwrap();
    }
    tar.into_inner().unwrap()
}

#[test]
fn sparse_files_of_gnu_tar_keep_their_holes_in_every_format() {
    let source = tempfile::tempdir().unwrap();
    let name = "long".repeat(40);
    let file = fs::File::create(source.path().join(&name)).unwrap();
    // The file has more extents than fit into a header or into one block of the map.
    (1..100).for_each(|n| file.write_all_at(&[n; 100], u64::from(n) << 16).unwrap());
    file.set_len(8 << 20).unwrap();
    let content = fs::read(source.path().join(&name)).unwrap();
    for format in ["--format=gnu", "--sparse-version=0.0", "--sparse-version=0.1", "--sparse-version=1.0"] {
        let mut tar = Command::new("tar");
        tar.args(["--format=pax", format, "--sparse", "-cf-", "-C"]).arg(source.path()).arg(&name);
        let dir = unpacked(&tar.output().unwrap().stdout).unwrap();
        assert!(fs::read(dir.path().join(&name)).unwrap() == content, "{format}");
        assert!(fs::metadata(dir.path().join(&name)).unwrap().blocks() * 512 < 1 << 20, "{format}");
    }
}

#[test]
fn a_whiteout_does_not_hide_files_of_its_own_layer() {
    use EntryType::Regular;
    let dir = unpacked(&of(&[
        ("file", Regular, "kept"),
        (".wh.file", Regular, ""),
        ("before/file", Regular, "kept"),
        (".wh.before", Regular, ""),
        (".wh.after", Regular, ""),
        ("after/file", Regular, "kept"),
    ]))
    .unwrap();
    for file in ["file", "before/file", "after/file"] {
        assert_eq!(fs::read_to_string(dir.path().join(file)).unwrap(), "kept");
    }
    for directory in ["before", "after"] {
        assert_eq!(rustix::fs::lgetxattr(dir.path().join(directory), "trusted.overlay.opaque", &mut [0]), Ok(1));
    }
}

#[test]
fn an_archive_may_end_after_the_last_byte_of_a_file_but_not_before() {
    let whole = of(&[("file", EntryType::Regular, "data")]);
    for length in [0, 516, 1024, 1536] {
        assert!(unpacked(&whole[..length]).is_ok(), "{length}");
    }
    for length in [100, 512, 515] {
        assert!(unpacked(&whole[..length]).unwrap_err().contains("ends in the middle"), "{length}");
    }
    let skipped = [&[0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 7][..], &zstd::encode_all(&whole[..], 1).unwrap()].concat();
    assert!(unpacked(&skipped).unwrap().path().join("file").exists());
}

#[test]
fn damaged_archives_are_refused_with_the_reason() {
    use EntryType::{Link, Regular, Symlink, XHeader};
    let large = "x".repeat((1 << 20) + 1);
    let sparse = "21 GNU.sparse.size=9\n22 GNU.sparse.map=8,4\n";
    for (archive, reason) in [
        (vec![b'x'; 1024], "no tar archive"),
        (of(&[("pax", XHeader, &large), ("file", Regular, "")]), "the limit is 1048576"),
        (of(&[("pax", XHeader, "18 uid=4294967296\n"), ("file", Regular, "")]), "more than 32 bits"),
        (of(&[("pax", XHeader, sparse), ("file", Regular, "data")]), "does not fit its data"),
        (of(&[("pax", XHeader, "9 path=a\n")]), "ends in the middle"),
        (of(&[("link", Link, "lower")]), "not an earlier file of the same layer"),
        (of(&[("loop", Symlink, "loop"), ("loop/file", Regular, "")]), "symbolic links"),
        (of(&[("file", Regular, ""), ("file/below", Regular, "")]), "Not a directory"),
    ] {
        let refused = unpacked(&archive).unwrap_err();
        assert!(refused.contains(reason), "{refused}");
    }
}
