//! Stacks of layers from a seed. They use few names, so that the layers meet each other's files all the time.

use sha2::{Digest as _, Sha256};
use std::path::Path;
use tar::EntryType::{self, Block, Char, Directory, Fifo, Link, Regular, Symlink, XGlobalHeader};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// Each file has one entry, which follows that of its directory.
    Builder,
    /// Entries are missing, repeated, out of order and oddly spelled, and lead through symbolic links.
    Odd,
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) path: String,
    pub(crate) kind: EntryType,
    /// The content, or the target of a link.
    pub(crate) text: String,
    pub(crate) mode: u32,
    pub(crate) owner: (u64, u64),
    pub(crate) modified: String,
    pub(crate) extended: Vec<(&'static str, Vec<u8>)>,
}

impl Entry {
    pub(crate) fn new(path: &str, kind: EntryType, text: &str) -> Self {
        let (path, text, modified) = (path.to_owned(), text.to_owned(), "1000000000".to_owned());
        Self { path, kind, text, mode: 0o755, owner: (0, 0), modified, extended: Vec::new() }
    }
}

/// The capabilities `cap_dac_override,cap_fowner+ep`. Their encoding contains a newline byte.
pub(crate) fn capability() -> (&'static str, Vec<u8>) {
    ("security.capability", [[1, 0, 0, 2], [b'\n', 0, 0, 0], [0; 4], [0; 4], [0; 4]].concat())
}

/// The mode 444, and user 10 may read too.
fn access_control_list() -> (&'static str, Vec<u8>) {
    let entries = [(1, !0), (2, 10_u32), (4, !0), (0x10, !0), (0x20, !0)];
    let entries = entries.into_iter().flat_map(|(tag, id)| [[tag, 0, 4, 0], id.to_le_bytes()].concat());
    ("system.posix_acl_access", [2, 0, 0, 0].into_iter().chain(entries).collect())
}

pub(crate) fn generate(seed: u64, style: Style) -> Vec<Vec<Entry>> {
    let mut dice = Dice { state: seed, style };
    let mut stack: Vec<Vec<Entry>> = Vec::new();
    for _ in 0..3 + dice.below(4) {
        let mut layer = Vec::new();
        match dice.below(8) {
            0 => {}
            1 if !stack.is_empty() => layer = dice.pick(&stack),
            _ => {
                dice.fill("", &mut layer);
                if style == Style::Odd {
                    dice.disorder(&mut layer, &stack);
                }
            }
        }
        stack.push(layer);
    }
    if style == Style::Odd {
        stack.iter_mut().for_each(|layer| dice.respell(layer));
    }
    stack
}

/// containerd refuses a directory without an entry if, on its way down the layers, it meets a file in place of a parent.
fn may_be_implied(path: &str, lower: &[Vec<Entry>]) -> bool {
    let verdict = |entry: &Entry| {
        let name = entry.path.replace(".wh.", "");
        let is_in_the_way = entry.kind != Directory && path.starts_with(&format!("{name}/"));
        (is_in_the_way || Path::new(&name).starts_with(path)).then_some(!is_in_the_way)
    };
    lower.iter().rev().flatten().find_map(verdict).unwrap_or(true)
}

struct Dice {
    state: u64,
    style: Style,
}

impl Dice {
    /// SplitMix64.
    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((z ^ (z >> 31)) % limit as u64).unwrap()
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())].clone()
    }

    fn entry(&mut self, path: &str, kind: EntryType, text: &str) -> Entry {
        let ids = [0, 0, 33, 1000, 3_000_000];
        let note = ("user.note", format!("line\n{}", self.below(100)).into_bytes());
        let (mode, extended) = match (kind, self.style) {
            (Regular, _) if self.below(6) == 0 => (0o444, vec![access_control_list()]),
            (Regular, _) => {
                let extended = [note, capability()].into_iter().filter(|_| self.below(3) == 0).collect();
                (self.pick(&[0o644, 0o600, 0o755, 0o4755, 0o2711, 0]), extended)
            }
            (Directory, Style::Builder) => (self.pick(&[0o755, 0o1777, 0o2775, 0o500]), vec![note; self.below(2)]),
            // containerd fills in a directory without an entry at once, and not when all layers are there. So it passes a
            // set-group-ID bit from below on to new directories, and keeps attributes that a late entry does not have.
            (Directory, Style::Odd) => (self.pick(&[0o755, 0o1777, 0o750, 0o500]), vec![note]),
            (_, _) => (self.pick(&[0o644, 0o666]), Vec::new()),
        };
        let modified = format!("{}{}", 1_000_000_000 + self.below(1000), self.pick(&["", ".25"]));
        Entry { mode, owner: (self.pick(&ids), self.pick(&ids)), modified, extended, ..Entry::new(path, kind, text) }
    }

    fn fill(&mut self, directory: &str, layer: &mut Vec<Entry>) {
        let depth = directory.matches('/').count();
        for name in ["a", "b", &"ü".repeat(60)] {
            let path = format!("{directory}{name}");
            let files: Vec<Entry> = layer.iter().filter(|entry| !entry.text.is_empty()).cloned().collect();
            match self.below(8 + 2 * (3_usize - depth).pow(2)) {
                0 => {}
                1 | 2 => layer.push(self.entry(&path, Regular, &format!("file {}", self.state))),
                3 => {
                    let target = self.pick(&["a", "b", "/a", "/b/a", "../b", "../../../a/b", "/tmp", "."]);
                    layer.push(self.entry(&path, Symlink, target));
                }
                4 if !files.is_empty() => {
                    let target = self.pick(&files);
                    layer.push(Entry { kind: Link, text: target.path.clone(), path, ..target });
                }
                4 | 5 => {
                    let kind = self.pick(&[Fifo, Char, Block]);
                    layer.push(self.entry(&path, kind, ""));
                }
                6 | 7 => layer.push(Entry::new(&format!("{directory}.wh.{name}"), Regular, "")),
                _ => {
                    layer.push(self.entry(&path, Directory, ""));
                    if self.below(5) == 0 {
                        layer.push(Entry::new(&format!("{path}/.wh..wh..opq"), Regular, ""));
                    }
                    self.fill(&format!("{path}/"), layer);
                }
            }
        }
    }

    fn disorder(&mut self, layer: &mut Vec<Entry>, lower: &[Vec<Entry>]) {
        let may_move = |entry: &Entry| entry.text.is_empty() && may_be_implied(&entry.path, lower);
        layer.retain(|entry| entry.kind != Directory || !may_move(entry) || self.below(2) == 0);
        let late: Vec<Entry> = layer.extract_if(.., |entry| may_move(entry) && self.below(5) == 0).collect();
        layer.extend(late.into_iter().rev());
        let links: Vec<String> =
            layer.iter().filter(|e| e.kind == Symlink).map(|e| format!("{}/new", e.path)).collect();
        let (kind, again) = (self.pick(&[Regular, Directory]), self.pick(&["a", "b", "tmp/new"]));
        match self.below(8) {
            0 if !links.is_empty() => {
                let through = self.pick(&links);
                layer.push(self.entry(&through, kind, ""));
            }
            2 | 3 => layer.push(self.entry(again, kind, "")),
            4 => layer.insert(0, self.entry(".", Directory, "")),
            5 => layer.insert(0, Entry::new("pax_global_header", XGlobalHeader, "15 comment=abc\n")),
            _ => {}
        }
    }

    fn respell(&mut self, layer: &mut [Entry]) {
        for entry in layer.iter_mut().filter(|entry| entry.kind != XGlobalHeader) {
            entry.path.insert_str(0, self.pick(&["", "", "./", "/", "x/../"]));
            if entry.kind == Link {
                entry.text.insert_str(0, self.pick(&["", "./", "/"]));
            }
        }
    }
}

/// The archive of a layer. As with Go's writer, the records of extended attributes come before the others.
pub(crate) fn layer(entries: &[Entry]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for entry in entries {
        let is_link = matches!(entry.kind, Link | Symlink);
        let extended = entry.extended.iter().map(|(name, value)| (format!("SCHILY.xattr.{name}"), value.clone()));
        let (uid, gid) = (entry.owner.0.to_string(), entry.owner.1.to_string());
        let fields = [("gid", &gid), ("mtime", &entry.modified), ("path", &entry.path), ("uid", &uid)];
        let fields = fields.into_iter().chain(is_link.then_some(("linkpath", &entry.text)));
        let records: Vec<_> =
            extended.chain(fields.map(|(key, value)| (key.to_owned(), value.clone().into()))).collect();
        if entry.kind != XGlobalHeader {
            tar.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), value.as_slice()))).unwrap();
        }
        let data = if is_link { "" } else { &entry.text };
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(entry.kind);
        header.set_mode(entry.mode);
        header.set_size(data.len() as u64);
        // No driver has this number: it is reserved for local use.
        header.set_device_major(60).and_then(|()| header.set_device_minor(3)).unwrap();
        tar.append_data(&mut header, "pax_global_header", data.as_bytes()).unwrap();
    }
    tar.into_inner().unwrap()
}

/// An image, as `docker save` writes it.
pub(crate) fn archive(name: &str, layers: &[Vec<u8>]) -> Vec<u8> {
    let hex = |bytes: &[u8]| data_encoding::HEXLOWER.encode(&Sha256::digest(bytes));
    let digests: Vec<String> = layers.iter().map(|layer| hex(layer)).collect();
    let diff_ids: Vec<String> = digests.iter().map(|hex| format!("sha256:{hex}")).collect();
    let paths: Vec<String> = digests.iter().map(|hex| format!("{hex}.tar")).collect();
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let rootfs = serde_json::json!({ "type": "layers", "diff_ids": diff_ids });
    let config = serde_json::json!({ "architecture": architecture, "os": "linux", "rootfs": rootfs }).to_string();
    let manifest = serde_json::json!([{ "Config": "config.json", "RepoTags": [name], "Layers": paths }]).to_string();
    let files = paths.iter().map(String::as_str).zip(layers.iter().map(Vec::as_slice));
    let files = files.chain([("config.json", config.as_bytes()), ("manifest.json", manifest.as_bytes())]);
    let mut tar = tar::Builder::new(Vec::new());
    for (path, bytes) in files.collect::<std::collections::BTreeMap<_, _>>() {
        let mut header = crate::common::root_owned();
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, path, bytes).unwrap();
    }
    tar.into_inner().unwrap()
}

pub(crate) fn show(stack: &[Vec<Entry>]) -> String {
    let line = |e: &Entry| format!("  {:?} {} {:o} {:?} {:?}\n", e.kind, e.path, e.mode, e.owner, e.text);
    let layers = stack.iter().map(|layer| format!("layer\n{}", layer.iter().map(line).collect::<String>()));
    layers.collect::<String>().replace(&"ü".repeat(60), "ü…")
}
