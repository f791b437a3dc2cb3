//! Ids in Docker's API. Docker's clients cut an id to 12 characters, some without checking its length, and send that
//! back.
//!
//! So the API shows `task-73` as `ca0000000049000…`: two letters for the kind, the ten lower hex digits of the number,
//! its six higher digits, and zeros up to Docker's length. The mapping is computed, so nothing is stored. The higher
//! digits stay 0 for 200 years of epochs (`shoal_common::version`), so the first 12 characters are unique.

use shoal_common::{Name, file::FileKind};

/// The length to which Docker's clients cut an id.
pub const SHORT_LETTERS: usize = 12;
const LOW_BITS: u32 = 40;
/// The number of characters that encode the kind and the whole number.
const MEANT_LETTERS: usize = 18;

/// For each kind: Shoal's prefix, the first two letters of the long id, and its length. A long id begins with a letter,
/// so that YAML does not read it as a number.
const KINDS: [(&str, &str, usize); 4] =
    [("node-", "da", 25), ("svc-", "ac", 25), ("net-", "be", 64), ("task-", "ca", 64)];

/// Converts `node-1`, `svc-2`, `net-3` or `task-4` to its long id. Any other text stays as it is.
pub fn long(id: &str) -> String {
    let of_kind = |(prefix, mark, letters): &(&str, &str, usize)| {
        let number: u64 = id.strip_prefix(prefix)?.parse().ok()?;
        let meant = format!("{mark}{:010x}{:06x}", number % (1 << LOW_BITS), number >> LOW_BITS);
        Some(format!("{meant:0<letters$}"))
    };
    KINDS.iter().find_map(of_kind).unwrap_or_else(|| id.to_owned())
}

/// Converts a long id, or at least its first 12 characters, to Shoal's id. Any other text stays as it is.
pub fn own(text: &str) -> String {
    let of_kind = |(prefix, mark, _): &(&str, &str, usize)| {
        let digits = |range| u64::from_str_radix(text.get(range)?, 16).ok();
        let high = digits(SHORT_LETTERS..MEANT_LETTERS).unwrap_or(0);
        let id = format!("{prefix}{}", (high << LOW_BITS) | digits(mark.len()..SHORT_LETTERS)?);
        long(&id).starts_with(text).then_some(id)
    };
    KINDS.iter().find_map(of_kind).unwrap_or_else(|| text.to_owned())
}

/// Whether the text is the beginning of Shoal's id, or of the long one.
pub fn begins(id: &str, text: &str) -> bool {
    id.starts_with(text) || long(id).starts_with(text)
}

/// Whether the text may be the beginning of an id with this prefix, such as `svc-`.
pub fn may_begin(prefix: &str, text: &str) -> bool {
    let fits = |start: &str| start.starts_with(text) || text.starts_with(start);
    let is_hex = text.bytes().all(|letter| letter.is_ascii_hexdigit());
    fits(prefix) || KINDS.iter().any(|(own, mark, _)| *own == prefix && is_hex && fits(mark))
}

/// Secrets and configs have no number. Their id is a hash of 12 letters, a dash and the name.
pub fn of_file(kind: FileKind, name: &str) -> String {
    format!("f{:011x}-{name}", hash(&format!("{name}/{kind}")) >> 20)
}

/// Whether the text may be the first 12 or more characters of the id of a secret or a config.
pub fn may_begin_file(text: &str) -> bool {
    text.get(..SHORT_LETTERS).is_some_and(|hash| hash.starts_with('f') && hash.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// The hash FNV-1a. It must never change, because clients store the ids that are derived from it.
pub(crate) fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// The name in Shoal of a container that a client of the API has named. A name that is too long for DNS, and has at most
/// 255 bytes, is cut, and
/// ends with a hash of the whole.
pub fn stored_name(name: &str) -> String {
    const HASH_LETTERS: usize = 16;
    const MAX_BYTES: usize = 255;
    match name.get(..Name::MAX_BYTES - HASH_LETTERS - 1) {
        Some(beginning) if (Name::MAX_BYTES + 1..=MAX_BYTES).contains(&name.len()) => {
            format!("{beginning}-{:016x}", hash(name))
        }
        _ => name.to_owned(),
    }
}

/// Extracts the name from the full id of a secret or a config. Any other text stays as it is.
pub fn file_name(kind: FileKind, text: &str) -> &str {
    text.get(SHORT_LETTERS + 1..).filter(|name| of_file(kind, name) == text).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_beginning_of_at_least_12_letters_leads_back() {
        for id in ["node-1", "svc-255", "net-5256000000", "task-73", "task-1099511627775"] {
            let long = long(id);
            assert!(long.len() >= 25 && long.bytes().all(|letter| letter.is_ascii_hexdigit()), "{long}");
            (SHORT_LETTERS..=long.len()).for_each(|letters| assert_eq!(own(&long[..letters]), id));
        }
        let highest = format!("task-{}", u64::MAX);
        assert_eq!(own(&long(&highest)), highest);
        assert_eq!(long("svc-73"), "ac00000000490000000000000");
    }

    #[test]
    fn names_stay_names() {
        for name in ["", "web", "task-", "ca000000004", "cafe0000babe1", "ca+000000049", "CA0000000049", "caéééééééé"]
        {
            assert_eq!((own(name).as_str(), long(name).as_str()), (name, name));
        }
        assert_eq!(own("task-73"), "task-73");
    }

    #[test]
    fn the_id_of_a_file_holds_its_name() {
        let id = of_file(FileKind::Secret, "key");
        assert_eq!((file_name(FileKind::Secret, &id), file_name(FileKind::Config, &id)), ("key", id.as_str()));
        assert_ne!(id[..SHORT_LETTERS], of_file(FileKind::Secret, "kez")[..SHORT_LETTERS]);
        assert_eq!(file_name(FileKind::Secret, "f00000000000-key"), "f00000000000-key");
    }
}
