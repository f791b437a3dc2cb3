//! A manager in whose memory or disk a bit has flipped unnoticed: it must stop before it assigns what the others have
//! already assigned.

use super::*;
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce, aead::Aead as _};
use serde_json::Value;
use shoal_tests::faults::Load;
use std::path::Path;

/// Long enough for a thousand log entries and the comparison of the managers' digests.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(90);

/// The sizes from `manager/raft/src/store/record.rs`, which describes the format.
const SEGMENT_HEAD_BYTES: usize = 64;
const HEAD_BYTES: usize = 48;
const NONCE_BYTES: usize = 24;

fn crc32c(bytes: impl Iterator<Item = u8>) -> u32 {
    !bytes.fold(!0, |crc, byte| {
        (0..8).fold(crc ^ u32::from(byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 & 0_u32.wrapping_sub(crc & 1)))
    })
}

/// Replaces a name in an encrypted log by another of the same length, as if the bit had flipped before the manager
/// encrypted it (`manager/raft/src/seal.rs`).
fn change(log: &Path, key: &XChaCha20Poly1305, from: &str, to: &str) -> anyhow::Result<bool> {
    let mut bytes = fs::read(log)?;
    let (mut at, mut changed) = (SEGMENT_HEAD_BYTES, false);
    while let Some(length) = bytes.get(at..at + 4) {
        let length = u32::from_le_bytes(length.try_into()?) as usize;
        let Some(record) = bytes.get_mut(at..at + HEAD_BYTES + length).filter(|_| length > 0) else { break };
        let (nonce, sealed) = record[HEAD_BYTES + 1..].split_at_mut(NONCE_BYTES);
        let nonce = &XNonce::try_from(&*nonce)?;
        let mut payload = key.decrypt(nonce, &*sealed).map_err(|_| anyhow::anyhow!("the key opens the log"))?;
        if let Some(name) = payload.windows(from.len()).position(|word| word == from.as_bytes()) {
            payload[name..name + to.len()].copy_from_slice(to.as_bytes());
            sealed.copy_from_slice(&key.encrypt(nonce, &*payload).map_err(|_| anyhow::anyhow!("too long"))?);
            let crc = crc32c(record[..4].iter().chain(&record[8..]).copied());
            record[4..8].copy_from_slice(&crc.to_le_bytes());
            changed = true;
        }
        at += (HEAD_BYTES + length).next_multiple_of(8);
    }
    fs::write(log, bytes)?;
    Ok(changed)
}

fn swarm(lab: &Lab, host: &str) -> anyhow::Result<Value> {
    Ok(lab.shoal(host, ["info", "--format", "json"])?.json::<Value>()?.remove(0)["Swarm"].take())
}

#[test]
fn a_manager_whose_state_diverged_stops_but_its_containers_keep_running() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "bit-a"])?.success()?;
        let odd = if leader(lab, "m1")? == "m2" { "m3" } else { "m2" };
        lab.shoal(odd, ["run", "-d", "--name", "box", "page", "serve"])?.success()?;
        let runs = || lab.exec(odd, ["pgrep", "-f", "bin/serve"])?.success();
        let before = runs()?;
        lab.lab(["kill", odd])?.success()?;
        let key = XChaCha20Poly1305::new_from_slice(&fs::read(lab.data(odd)?.join("raft/key"))?)?;
        let logs = fs::read_dir(lab.data(odd)?.join("raft"))?.map(|file| Ok(file?.path()));
        let logs: Vec<_> = logs.collect::<anyhow::Result<_>>()?;
        let is_log =
            |path: &&std::path::PathBuf| path.file_name().is_some_and(|n| n.to_string_lossy().starts_with("log-"));
        let changed = logs.iter().filter(is_log).map(|log| change(log, &key, "bit-a", "bit-b"));
        ensure!(changed.collect::<anyhow::Result<Vec<_>>>()?.contains(&true), "its name is in the log");
        lab.lab(["start", odd])?.success()?;
        eventually("the changed manager serves", SETTLE_TIMEOUT, || {
            let status = swarm(lab, odd)?;
            ensure!(status["ControlAvailable"] == true, "{status}");
            Ok(())
        })?;

        let others = ["m1", "m2", "m3"].into_iter().filter(|host| *host != odd);
        let sockets = others.map(|host| Ok(lab.dir(host)?.join("shoal.sock"))).collect::<anyhow::Result<Vec<_>>>()?;
        let load = Load::start(0, 32, &sockets)?;
        eventually("its daemon ends", COMPARISON_TIMEOUT, || {
            ensure!(lab.state_of(odd)? != "up", "{} writes", load.acknowledged());
            Ok(())
        })?;
        let written = load.acknowledged();
        eventually("the others go on", SETTLE_TIMEOUT, || {
            ensure!(load.acknowledged() > written + 100, "{written}");
            Ok(())
        })?;
        load.stop()?;
        ensure!(runs()? == before, "its container was restarted");

        // After its restart, the daemon runs only an agent, and says why.
        lab.lab(["start", odd])?.success()?;
        eventually("the restarted daemon reports the reason", SETTLE_TIMEOUT, || {
            let status = swarm(lab, odd)?;
            let said = status["Error"].as_str().unwrap_or_default();
            ensure!(said.contains("E-STATE-DIVERGED") && said.contains("node demote"), "{status}");
            Ok(())
        })?;
        lab.shoal("m1", ["node", "demote", odd])?.success()?;
        eventually("it is a worker", SETTLE_TIMEOUT, || {
            let status = swarm(lab, odd)?;
            ensure!(status["Role"] == "worker" && status["Error"] == "", "{status}");
            Ok(())
        })?;
        lab.shoal("m1", ["node", "promote", odd])?.success()?;
        eventually("the promoted manager has the others' state", SETTLE_TIMEOUT, || {
            let listed = lab.shoal(odd, ["network", "inspect", "bit-a"])?;
            ensure!(listed.status.success() && swarm(lab, odd)?["ControlAvailable"] == true, "{listed}");
            Ok(())
        })?;
        ensure!(runs()? == before, "its container was restarted");
        Ok(())
    })
}
