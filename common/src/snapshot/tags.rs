//! What a snapshot says about itself, in restic's tags. With them the managers choose snapshots without trusting a clock.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

use crate::{LogIndex, Name, data::VolumeInstanceId, service::VolumeName};

const INDEX: &str = "shoal-index";
const OWNER: &str = "shoal-owner";
const VOLUME: &str = "shoal-volume";
const READ_ONLY: &str = "shoal-read-only";
const TAKE_OVER: &str = "shoal-take-over";

/// The identity of a volume's data. It outlasts a move, and a restore into the same slot. An empty volume has a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryId(pub u64);

/// A history has the id of the instance with which it began.
impl From<VolumeInstanceId> for HistoryId {
    fn from(first: VolumeInstanceId) -> Self {
        Self(first.0)
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tags {
    /// The entry of the log that has ordered the snapshot. For a saved state, its last entry.
    pub index: LogIndex,
    /// The stack that owned the service.
    pub owner: Option<Name>,
    /// Each is a top directory of the snapshot.
    pub volumes: BTreeMap<VolumeName, TaggedVolume>,
    /// Of a saved state: the entry in which its cluster has taken the repositories over from an earlier one.
    pub take_over: Option<LogIndex>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaggedVolume {
    pub history: HistoryId,
    /// Where the container had it.
    pub path: String,
    /// Whether the slot only read it.
    pub is_read_only: bool,
}

impl Tags {
    pub fn encode(&self) -> Vec<String> {
        let Self { index, owner, volumes, take_over } = self;
        let mut tags = vec![format!("{INDEX}={index}")];
        tags.extend(owner.iter().map(|owner| format!("{OWNER}={owner}")));
        tags.extend(volumes.iter().map(|(name, it)| format!("{VOLUME}={name}:{}:{}", it.history, escape(&it.path))));
        tags.extend(volumes.iter().filter(|(_, it)| it.is_read_only).map(|(name, _)| format!("{READ_ONLY}={name}")));
        tags.extend(take_over.iter().map(|entry| format!("{TAKE_OVER}={entry}")));
        tags
    }

    /// `None` if the snapshot has no index, as those of release 580a2f86. Tags that users have added are ignored.
    pub fn decode(tags: &[String]) -> Option<Self> {
        let values = |key: &'static str| tags.iter().filter_map(move |tag| tag.strip_prefix(key)?.strip_prefix('='));
        let index = |key| values(key).find_map(|value| value.parse().ok()).map(LogIndex);
        let volume = |value: &str| {
            let (name, rest) = value.split_once(':')?;
            let (history, path) = rest.split_once(':')?;
            let history = HistoryId(u64::from_str_radix(history, 16).ok()?);
            let is_read_only = values(READ_ONLY).any(|it| it == name);
            Some((name.parse().ok()?, TaggedVolume { history, path: unescape(path)?, is_read_only }))
        };
        Some(Self {
            index: index(INDEX)?,
            owner: values(OWNER).find_map(|value| value.parse().ok()),
            volumes: values(VOLUME).filter_map(volume).collect(),
            take_over: index(TAKE_OVER),
        })
    }
}

/// restic splits a tag at each comma, and trims spaces.
fn escape(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    path.bytes().map(|byte| if is_plain(byte) { char::from(byte).into() } else { format!("%{byte:02x}") }).collect()
}

fn unescape(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next()?);
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_keep_their_format_and_read_back_with_any_path() {
        let volume = TaggedVolume { history: HistoryId(10), path: "/a, b:%ä".to_owned(), is_read_only: true };
        let tags = Tags {
            index: LogIndex(7),
            owner: "shop".parse().ok(),
            volumes: [("shop_data".parse().unwrap(), volume)].into(),
            take_over: Some(LogIndex(5)),
        };
        let volume = "shoal-volume=shop_data:000000000000000a:/a%2c%20b%3a%25%c3%a4";
        let mut encoded = tags.encode();
        assert_eq!(
            encoded,
            ["shoal-index=7", "shoal-owner=shop", volume, "shoal-read-only=shop_data", "shoal-take-over=5"]
        );
        encoded.extend(["mine", "shoal-volume=x", "shoal-volume=x:1:%", "shoal-volume=x:1:%ä"].map(str::to_owned));
        assert_eq!(Tags::decode(&encoded), Some(tags));
        assert_eq!(Tags::decode(&encoded[1..]), None);
    }
}
