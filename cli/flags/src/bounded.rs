//! Reads files that users name, up to a limit.

use std::io::{self, Read};

/// Reads to the end, but fails after `max_bytes`: a device or a pipe may never end.
pub fn read_at_most(from: impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        let why = format!("it is larger than the limit of {max_bytes} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

/// As [`read_at_most`], for text.
pub fn text_at_most(from: impl Read, max_bytes: usize) -> io::Result<String> {
    shoal_common::encoding::text(read_at_most(from, max_bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_have_exactly_its_limit() {
        assert_eq!(read_at_most(&b"abc"[..], 3).unwrap(), b"abc");
        assert_eq!(read_at_most(io::repeat(0), 3).unwrap_err().to_string(), "it is larger than the limit of 3 bytes");
    }
}
