//! The compression around archives.

use std::io::{self, BufReader, Read};

/// How many bytes tell the compression.
const MAGIC_BYTES: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compression {
    Gzip,
    Zstd,
    None,
}

/// Decompresses an archive. Its first bytes tell whether it is gzip, zstd or uncompressed.
pub fn decompress<'a>(archive: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let (compression, whole) = recognized(archive)?;
    Ok(match compression {
        Compression::Gzip => Box::new(flate2::read::MultiGzDecoder::new(whole)),
        Compression::Zstd => Box::new(zstd::stream::read::Decoder::new(whole)?),
        Compression::None => Box::new(whole),
    })
}

/// Compresses an archive with zstd, unless it is compressed already. The same archive always gives the same bytes.
pub fn compress<'a>(archive: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let (compression, whole) = recognized(archive)?;
    Ok(match compression {
        Compression::Gzip | Compression::Zstd => Box::new(whole),
        Compression::None => Box::new(zstd::stream::read::Encoder::new(whole, zstd::DEFAULT_COMPRESSION_LEVEL)?),
    })
}

/// Also returns the whole archive.
fn recognized(archive: impl Read) -> io::Result<(Compression, impl Read)> {
    let (mut archive, mut magic) = (BufReader::with_capacity(64 << 10, archive), Vec::new());
    archive.by_ref().take(MAGIC_BYTES).read_to_end(&mut magic)?;
    let compression = match magic[..] {
        [0x1f, 0x8b, ..] => Compression::Gzip,
        // A frame of zstd, or one that its decoder skips (RFC 8878).
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => Compression::Zstd,
        _ => Compression::None,
    };
    Ok((compression, io::Cursor::new(magic).chain(archive)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(mut reader: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).expect("it is in memory");
        bytes
    }

    #[test]
    fn an_archive_is_compressed_once() -> io::Result<()> {
        for plain in [&b""[..], b"ab", &[7; 100_000]] {
            let packed = all(compress(plain)?);
            assert!(packed.len() < 100 && all(compress(&packed[..])?) == packed);
            assert_eq!([all(decompress(&packed[..])?), all(decompress(plain)?)], [plain, plain]);
        }
        Ok(())
    }
}
