//! Fuzzes a store with changed files: some with damage that the checksums detect, and some with matching checksums. The
//! files are in memory and not encrypted.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use shoal_state::State;
use std::collections::BTreeMap;

use super::{
    record::{HEAD_BYTES, SEGMENT_HEAD_BYTES},
    tests::{Content, append, content, log_id},
    writer::Op,
    *,
};
use crate::{
    codec,
    files::{Failure, File, Job, Space},
    refusal::refusal,
    suite::owner,
    types::{Entry, SnapshotMeta, Vote},
};

/// Files by name.
type Image = BTreeMap<String, Vec<u8>>;

const SEGMENT: &str = "log-00000000000000000001";
const SNAPSHOT: &str = "snapshot-00000000000000000002";

/// A store with a vote, a truncation, a snapshot and a purge. All of it was acknowledged.
fn sample_store(entry_bytes: usize) -> Image {
    let memory = Memory::of(&Image::new());
    let files: Arc<dyn Files> = memory.clone();
    create(&files, owner()).unwrap();
    let Opened { mut writer, snapshots, .. } = open(&files, &owner()).unwrap();
    writer.write(vec![Op::Vote(Vote::new(1, 1)), append(1, 0..5, entry_bytes)], None).unwrap();
    writer.write(vec![Op::Truncate(Some(log_id(1, 3))), append(2, 4..6, entry_bytes)], None).unwrap();
    let meta = SnapshotMeta { last_log_id: Some(log_id(1, 2)), ..SnapshotMeta::default() };
    snapshots.build(&meta, &State::default()).unwrap();
    writer.write(vec![Op::Purge(log_id(1, 1))], Some(log_id(1, 2))).unwrap();
    open(&files, &owner()).unwrap();
    let files = memory.0.lock();
    let finished = files.iter().filter(|(name, _)| !name.ends_with(".new"));
    finished.map(|(name, file)| (name.clone(), file.0.lock().clone())).collect()
}

fn read(files: &Arc<dyn Files>) -> io::Result<Content> {
    content(&open(files, &owner())?)
}

/// Every five bytes of the input describe one change: its file, its kind, its position and a value.
#[test]
fn store_damage() {
    let whole = sample_store(10 << 10);
    let expected = read(&(Memory::of(&whole) as _)).unwrap();
    assert_eq!((whole.len(), expected.2.len()), (4, 4), "two segments, and the entries 2 to 5");
    // Most bytes are zeros or filler, so choose positions at or shortly after the other bytes.
    let places = |bytes: &[u8]| -> Vec<usize> {
        let is_near =
            |at: &usize| bytes[at.saturating_sub(HEAD_BYTES)..=*at].iter().any(|byte| ![0, b's'].contains(byte));
        (0..bytes.len()).filter(is_near).collect()
    };
    let files: Vec<_> = whole.iter().map(|(name, bytes)| (name, places(bytes))).collect();
    let seeds: Vec<[u8; 5]> = (0..20).map(|n| [n % 4, n / 4, 7 * n, n, 1]).collect();
    shoal_fuzz::run(&seeds, 300, |input| {
        let mut image = whole.clone();
        for damage in input.as_chunks::<5>().0.iter().take(8) {
            let (name, places) = &files[usize::from(damage[0]) % files.len()];
            let at = places[usize::from(u16::from_le_bytes([damage[2], damage[3]])) % places.len()];
            let Some(bytes) = image.get_mut(*name).filter(|bytes| at < bytes.len()) else { continue };
            let length = (bytes.len() - at).min(8 * usize::from(damage[4]));
            match damage[1] % 8 {
                1 => bytes.truncate(at),
                2 => bytes[at..at + length].fill(0),
                3 => bytes.copy_within(at / 2..at / 2 + length, at),
                4 => drop(image.remove(*name)),
                _ => bytes[at] ^= damage[4],
            }
        }
        match read(&(Memory::of(&image) as _)) {
            Ok(found) => assert!(found == expected, "it opens with something else"),
            Err(error) => assert!(refusal(&error).is_some(), "{error}"),
        }
    });
}

/// The first byte of an input says what the rest is: the mark, the head of the snapshot, the records, or an entry.
#[test]
fn store_content() {
    let whole = sample_store(1);
    let word = |bytes: &[u8], at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
    let (mark, snapshot, segment) = (&whole[mark::NAME], &whole[SNAPSHOT], &whole[SEGMENT]);
    let mut seeds = vec![
        [b"m", &mark[16..][..word(mark, 8)]].concat(),
        [b"s", &snapshot[20..][..word(snapshot, 16)]].concat(),
        [b"r", &segment[SEGMENT_HEAD_BYTES..=segment.iter().rposition(|byte| *byte != 0).unwrap()]].concat(),
    ];
    let golden =
        String::from_utf8(shoal_fuzz::files(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata")).concat()).unwrap();
    let entries = golden.lines().filter_map(|line| line.strip_prefix("entry-")?.split_once('-')?.1.split_once(' '));
    let by_command: BTreeMap<&str, &str> = entries.collect();
    // Use as many seeds for files as for entries.
    seeds = seeds.into_iter().cycle().take(by_command.len()).collect();
    seeds.extend(by_command.values().map(|hex| [b"e", &crate::golden::bytes(hex)[..]].concat()));

    shoal_fuzz::run(&seeds, 600, |input| {
        let Some((part, body)) = input.split_first() else { return };
        let (length, crc) = ((body.len() as u32).to_le_bytes(), crc32c::crc32c(body).to_le_bytes());
        let (name, at, bytes) = match part {
            b'm' => (mark::NAME, 8, [&length, &crc, body].concat()),
            b's' => (SNAPSHOT, 12, [&crc, &length, body].concat()),
            b'r' => (SEGMENT, SEGMENT_HEAD_BYTES, with_checksums(body)),
            _ => {
                let Ok(entry) = codec::decode::<Entry>(body) else { return };
                return assert_eq!(codec::decode::<Entry>(&codec::encode(&entry).unwrap()).unwrap(), entry);
            }
        };
        let files: Arc<dyn Files> = Memory::of(&whole);
        files.open(name).unwrap().write_at(&bytes, at as u64).unwrap();
        if name == mark::NAME {
            files.open(name).unwrap().write_at(&[0; 8], 4096).unwrap();
        }
        if let Ok(first) = read(&files) {
            assert!(read(&files).is_ok_and(|second| second == first), "opening has changed the store");
        }
    });
}

fn with_checksums(records: &[u8]) -> Vec<u8> {
    let mut records = records.to_vec();
    let mut at = 0;
    while let Some(length) =
        records.get(at..).and_then(<[u8]>::first_chunk).map(|word| u32::from_le_bytes(*word) as usize)
        && let Some(bytes) = records.get_mut(at..at + HEAD_BYTES + length)
    {
        let crc = record::crc_of(bytes);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        at += record::size(length);
    }
    records
}

#[derive(Debug)]
struct Memory(Mutex<BTreeMap<String, Arc<Bytes>>>);

#[derive(Debug, Default)]
struct Bytes(Mutex<Vec<u8>>);

impl Memory {
    fn of(image: &Image) -> Arc<Self> {
        let files = image.iter().map(|(name, bytes)| (name.clone(), Arc::new(Bytes(Mutex::new(bytes.clone())))));
        Arc::new(Self(Mutex::new(files.collect())))
    }
}

impl Files for Memory {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.0.lock().get(name).ok_or(io::ErrorKind::NotFound)?.clone())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.lock().insert(name.to_owned(), Arc::default());
        self.open(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.0.lock();
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.lock().remove(name);
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        Ok(())
    }

    fn space(&self) -> io::Result<Space> {
        Ok(Space { total_bytes: 1 << 40, free_bytes: 1 << 40 })
    }

    fn failure(&self) -> Failure {
        Failure::default()
    }

    fn work(&self, job: Job) -> BoxFuture<'static, ()> {
        Box::pin(async { job() })
    }
}

impl File for Bytes {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        io::Read::read(&mut self.0.lock().get(offset as usize..).unwrap_or_default(), buffer)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.allocate(offset + bytes.len() as u64)?;
        self.0.lock()[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.lock().len() as u64)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        let mut bytes = self.0.lock();
        // In a debug build, `resize` writes each byte on its own.
        let zeros = vec![0; (size as usize).saturating_sub(bytes.len())];
        bytes.extend_from_slice(&zeros);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
