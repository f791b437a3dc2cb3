//! Any bytes as a backup, and as the state behind a first line that fits it.

use super::*;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/raft/testdata");

fn with_head(state: &[u8]) -> Option<Vec<u8>> {
    let decoded = shoal_raft::read_state(&mut &*state).ok()?;
    let (cluster, sha256) = (decoded.cluster?.settings.id.clone(), HEXLOWER.encode(&Sha256::digest(state)));
    let head = Head { format: FORMAT, cluster, index: decoded.applied, taken: Timestamp(7), sha256 };
    Some([&serde_json::to_vec(&head).unwrap(), &b"\n"[..], state].concat())
}

#[test]
fn backup() {
    let golden = String::from_utf8(shoal_fuzz::files(GOLDEN).concat()).unwrap();
    let snapshots = golden.lines().filter_map(|line| line.strip_prefix("snapshot "));
    let mut seeds: Vec<_> = snapshots.map(|hex| data_encoding::HEXLOWER.decode(hex.as_bytes()).unwrap()).collect();
    seeds.extend(with_head(&seeds[0]));
    shoal_fuzz::run(&seeds, 600, |input| {
        let Ok(backup) = read(with_head(input).as_deref().unwrap_or(input)) else { return };
        backup.contents();
        let mut written = Vec::new();
        write(&backup.state, backup.head.taken, &mut written).unwrap();
        assert!(read(&written[..]).unwrap().state == backup.state, "the state changes when it is written again");
    });
}
