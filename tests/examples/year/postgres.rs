//! A client of PostgreSQL: simple queries of protocol 3.0, for a user without a password.

use std::{
    io::{BufReader, Read as _, Write as _},
    net::TcpStream,
};

use anyhow::{Context as _, bail};

const VERSION: [u8; 4] = [0, 3, 0, 0];
/// The length of a message counts its own four bytes.
const LENGTH_BYTES: usize = 4;
/// A row begins with its number of columns, and the length of the first.
const ROW_HEAD_BYTES: usize = 6;

#[derive(Debug)]
pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(stream: TcpStream) -> anyhow::Result<Self> {
        let mut connection = Self(BufReader::new(stream));
        connection.ask(b"", &[&VERSION[..], b"user\0postgres\0\0"].concat())?;
        Ok(connection)
    }

    /// Runs a statement in a transaction of its own, and returns its rows, which must have one column. Success means
    /// that the server has acknowledged the commit.
    pub(crate) fn query(&mut self, sql: &str) -> anyhow::Result<Vec<String>> {
        self.ask(b"Q", &[sql.as_bytes(), b"\0"].concat())
    }

    fn ask(&mut self, kind: &[u8], body: &[u8]) -> anyhow::Result<Vec<String>> {
        let length = u32::try_from(body.len() + LENGTH_BYTES)?.to_be_bytes();
        self.0.get_mut().write_all(&[kind, &length, body].concat())?;
        let mut rows = Vec::new();
        loop {
            let mut head = [0; 1 + LENGTH_BYTES];
            self.0.read_exact(&mut head)?;
            let [kind, length @ ..] = head;
            let mut body = vec![0; usize::try_from(u32::from_be_bytes(length))?.saturating_sub(LENGTH_BYTES)];
            self.0.read_exact(&mut body)?;
            match kind {
                b'D' => rows.push(String::from_utf8(body.get(ROW_HEAD_BYTES..).context("a row is too short")?.into())?),
                b'E' => bail!("PostgreSQL says: {}", String::from_utf8_lossy(&body).replace('\0', " ")),
                b'Z' => return Ok(rows),
                _ => {}
            }
        }
    }
}
