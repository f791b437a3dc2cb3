//! The MessagePack decoder of the log, the snapshots and a host's files.
//!
//! `rmp_serde`'s decoder is generic, and the compiler would emit a copy of it for each type and each field name: over a
//! thousand for the cluster's state. Here the types call one copy through a trait object.

use serde::de::DeserializeOwned;
use std::io::{self, Read};

/// How deeply arrays and maps may nest. The limit keeps damaged input from overflowing the stack.
const MAX_DEPTH: usize = 128;

/// Decodes one value. Bytes after it stay unread.
pub fn from_reader<T: DeserializeOwned>(from: &mut dyn Read) -> io::Result<T> {
    with_decoder(from, |decoder| T::deserialize(decoder))
}

/// Decodes the value at the start of `bytes`.
pub fn from_slice<T: DeserializeOwned>(mut bytes: &[u8]) -> io::Result<T> {
    from_reader(&mut bytes)
}

/// Lends the decoder to a caller that chooses the type itself. Each error has the kind `InvalidData`.
pub fn with_decoder<T>(
    from: &mut dyn Read,
    decode: impl FnOnce(&mut dyn erased_serde::Deserializer<'static>) -> erased_serde::Result<T>,
) -> io::Result<T> {
    let mut decoder = rmp_serde::Deserializer::new(from);
    decoder.set_max_depth(MAX_DEPTH);
    decode(&mut <dyn erased_serde::Deserializer>::erase(&mut decoder))
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::IgnoredAny;

    #[test]
    fn input_that_is_cut_short_or_nests_too_deeply_is_invalid_data() {
        let bytes = rmp_serde::to_vec_named(&(7u64, "seven")).unwrap();
        assert_eq!(from_slice::<(u64, String)>(&bytes).unwrap(), (7, "seven".to_owned()));
        for end in 0..bytes.len() {
            assert_eq!(from_slice::<(u64, String)>(&bytes[..end]).unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
        // 0x91 begins an array with one element, and 0xc0 is nil.
        let nested = |depth| [vec![0x91; depth], vec![0xc0]].concat();
        from_slice::<IgnoredAny>(&nested(MAX_DEPTH - 1)).unwrap();
        assert_eq!(from_slice::<IgnoredAny>(&nested(100_000)).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
