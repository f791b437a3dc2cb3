//! Finds the address of a visitor behind a load balancer: in the PROXY protocol, or in `X-Forwarded-For`.

use bytes::Bytes;
use hyper::HeaderMap;
use proxy_header::{Error, ParseConfig, ProxyHeader};
use std::{
    io,
    net::{IpAddr, SocketAddr},
};
use tokio::{io::AsyncReadExt as _, net::TcpStream};

use crate::head::{FOR, tokens};

/// How versions 1 and 2 of the PROXY protocol begin. No request and no handshake begins so.
const SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];
/// Version 2 may carry further fields, which are skipped.
const HEADER_MAX_BYTES: usize = 8 << 10;

/// What a balancer has sent before the data of its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Preamble {
    Absent,
    /// `None` if the header names no client, as in a health check.
    Header {
        source: Option<IpAddr>,
        length: usize,
    },
}

/// `None` if more bytes are needed.
pub(crate) fn parse(bytes: &[u8]) -> io::Result<Option<Preamble>> {
    if !SIGNATURES.iter().any(|signature| signature.iter().zip(bytes).all(|(a, b)| a == b)) {
        return Ok(Some(Preamble::Absent));
    }
    if !SIGNATURES.iter().any(|signature| bytes.starts_with(signature)) {
        return Ok(None);
    }
    match ProxyHeader::parse(bytes, ParseConfig { include_tlvs: false, allow_v1: true, allow_v2: true }) {
        Ok((header, length)) => {
            let source = header.proxied_address().map(|both| both.source.ip().to_canonical());
            Ok(Some(Preamble::Header { source, length }))
        }
        Err(Error::BufferTooShort) if bytes.len() < HEADER_MAX_BYTES => Ok(None),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Also returns the bytes after the preamble that have been read.
pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<(Preamble, Bytes)> {
    let mut bytes = Vec::with_capacity(512);
    loop {
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match parse(&bytes)? {
            Some(preamble @ Preamble::Header { length, .. }) => return Ok((preamble, bytes.split_off(length).into())),
            Some(Preamble::Absent) => return Ok((Preamble::Absent, bytes.into())),
            None => {}
        }
    }
}

/// The nearest address that is not trusted, from `peer` back through `X-Forwarded-For`. A visitor can write whatever
/// stands before that. `None` if a trusted sender has written something that is no address.
pub(crate) fn behind(peer: IpAddr, headers: &HeaderMap, trusts: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let address = |token: &[u8]| {
        let text = str::from_utf8(token).ok()?;
        text.parse().ok().or_else(|| Some(text.parse::<SocketAddr>().ok()?.ip())).map(|ip: IpAddr| ip.to_canonical())
    };
    let (mut hops, mut nearest) = (tokens(headers, FOR.clone()).rev(), peer);
    while let Some(hop) = hops.next().filter(|_| trusts(nearest)) {
        nearest = address(hop)?;
    }
    Some(nearest)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const HEADERS: [&[u8]; 3] = [
        b"PROXY TCP4 192.0.2.7 10.0.0.1 4000 443\r\n",
        b"PROXY TCP6 ::ffff:192.0.2.7 ::1 4000 443\r\n",
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\xc0\0\x02\x07\x0a\0\0\x01\x0f\xa0\x01\xbb\x04\0\x01x",
    ];

    #[test]
    fn a_header_is_read_only_when_it_is_whole() {
        for header in HEADERS {
            assert!((0..header.len()).all(|length| parse(&header[..length]).unwrap().is_none()));
            let expected = Preamble::Header { source: Some([192, 0, 2, 7].into()), length: header.len() };
            assert_eq!(parse(&[header, b"GET"].concat()).unwrap(), Some(expected));
        }
        assert!([&b"POST"[..], b"PROPFIND", b"\x16\x03"].iter().all(|it| parse(it).unwrap() == Some(Preamble::Absent)));
        assert!(parse(b"PROXY TCP4 nobody 10.0.0.1 1 2\r\n").is_err());
    }

    #[test]
    fn a_visitor_cannot_choose_its_address() {
        let found = |peer: &str, lines: &[&str]| {
            let headers = HeaderMap::from_iter(lines.iter().map(|line| (FOR.clone(), line.parse().unwrap())));
            let found = behind(peer.parse().unwrap(), &headers, |ip| ip.to_string().starts_with("10."));
            found.map_or(String::new(), |ip| ip.to_string())
        };
        assert_eq!(found("192.0.2.1", &["10.0.0.5"]), "192.0.2.1");
        assert_eq!(found("10.0.0.1", &[]), "10.0.0.1");
        assert_eq!(found("10.0.0.1", &["junk, 10.9.9.9", "192.0.2.7:4000, 10.0.0.2"]), "192.0.2.7");
        assert_eq!(found("10.0.0.1", &["192.0.2.7, unknown"]), "");
    }
}
