//! The records of a PAX extended header: `LENGTH KEY=VALUE\n`. A value can contain any byte, so only the length tells
//! where it ends.

use rustix::fs::Timespec;
use std::{collections::BTreeMap, io};

use crate::invalid;

/// The prefix of the keys of extended attributes.
pub(crate) const XATTR: &[u8] = b"SCHILY.xattr.";

/// Keys and values, in the order of the archive.
#[derive(Debug, Default)]
pub(crate) struct Records(Vec<(Vec<u8>, Vec<u8>)>);

impl Records {
    pub(crate) fn parse(mut bytes: &[u8]) -> io::Result<Self> {
        let mut records = Vec::new();
        let mut next = |bytes: &[u8]| {
            let space = bytes.iter().position(|byte| *byte == b' ')?;
            let length = usize::try_from(decimal(&bytes[..space]).ok()?).ok()?;
            let record = bytes.get(space + 1..length)?.strip_suffix(b"\n")?;
            let equals = record.iter().position(|byte| *byte == b'=')?;
            records.push((record[..equals].to_vec(), record[equals + 1..].to_vec()));
            Some(length)
        };
        while !bytes.is_empty() {
            bytes = &bytes[next(bytes).ok_or_else(|| invalid("a PAX record is damaged"))?..];
        }
        Ok(Self(records))
    }

    /// Returns the last value of a key. An empty value counts as none, so that the header's own field applies.
    pub(crate) fn get(&self, key: &str) -> Option<&[u8]> {
        let (_, value) = self.0.iter().rfind(|(name, _)| name == key.as_bytes())?;
        Some(value.as_slice()).filter(|value| !value.is_empty())
    }

    pub(crate) fn extended_attributes(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.0.iter().filter_map(|(key, value)| Some((key.strip_prefix(XATTR)?.to_vec(), value.clone()))).collect()
    }

    /// The sparse map, as alternating offsets and lengths. GNU's format 0.1 has one record, and 0.0 has one per number.
    pub(crate) fn sparse_map(&self) -> io::Result<Vec<u64>> {
        let keys: [&[u8]; 3] = [b"GNU.sparse.map", b"GNU.sparse.offset", b"GNU.sparse.numbytes"];
        let values = self.0.iter().filter(|(key, value)| keys.contains(&key.as_slice()) && !value.is_empty());
        values.flat_map(|(_, value)| value.split(|byte| *byte == b',')).map(decimal).collect()
    }
}

/// Escapes the name of an extended attribute as GNU tar does, because a key ends at the first `=`.
pub(crate) fn escaped(name: &[u8]) -> Vec<u8> {
    let escape = |byte: &u8| match byte {
        b'%' => b"%25".to_vec(),
        b'=' => b"%3D".to_vec(),
        other => vec![*other],
    };
    name.iter().flat_map(escape).collect()
}

pub(crate) fn unescaped(mut key: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    loop {
        let (byte, rest) = match key {
            [] => return name,
            [b'%', b'2', b'5', rest @ ..] => (b'%', rest),
            [b'%', b'3', b'D', rest @ ..] => (b'=', rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        name.push(byte);
        key = rest;
    }
}

pub(crate) fn decimal(digits: &[u8]) -> io::Result<u64> {
    let number = str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| invalid("a number in a PAX record is damaged"))
}

/// Parses seconds since 1970, which may have a sign and a fraction.
pub(crate) fn time(text: &[u8]) -> io::Result<Timespec> {
    let (is_negative, text) = text.strip_prefix(b"-").map_or((false, text), |rest| (true, rest));
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    let signed =
        |digits: &[u8]| i64::try_from(decimal(digits)?).map_err(|_| invalid("a time in a PAX record is out of range"));
    let tv_sec = signed(parts.next().unwrap_or_default())?;
    let fraction: Vec<u8> = parts.next().unwrap_or_default().iter().chain(&[b'0'; 9]).take(9).copied().collect();
    let time = Timespec { tv_sec, tv_nsec: signed(&fraction)? };
    Ok(if is_negative { -time } else { time })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_ends_where_its_length_says() {
        let records = Records::parse(b"27 SCHILY.xattr.user.a=\n=\n\n9 path=a\n9 path=b\n7 uid=\n").unwrap();
        assert_eq!(records.extended_attributes(), [(b"user.a".to_vec(), b"\n=\n".to_vec())].into());
        assert_eq!((records.get("path"), records.get("uid")), (Some(&b"b"[..]), None));
        for damaged in ["0 a=b\n", "5 a=b\n", "7 a=b\n", "5 ab\n", "x a=b\n", "6", "99999999999999999999 a=b\n"] {
            assert!(Records::parse(damaged.as_bytes()).is_err(), "{damaged:?}");
        }
    }

    #[test]
    fn times_have_a_sign_and_a_fraction() {
        for (text, tv_sec, tv_nsec) in
            [("7", 7, 0), ("7.5", 7, 500_000_000), ("7.1234567891", 7, 123_456_789), ("-7.25", -8, 750_000_000)]
        {
            assert_eq!(time(text.as_bytes()).unwrap(), Timespec { tv_sec, tv_nsec }, "{text}");
        }
        assert!(["", "x", "1.x", "1.-5", "9223372036854775808"].iter().all(|text| time(text.as_bytes()).is_err()));
    }
}
