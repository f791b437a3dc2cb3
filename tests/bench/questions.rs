//! A DNS client and a DNS server that do as little as possible, because they share the cores with what is measured.

use std::{
    net::{SocketAddr, UdpSocket},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use anyhow::ensure;

/// Questions that one client has under way.
const WINDOW: u16 = 16;
/// A question without an answer after this time counts as lost.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(200);
/// Between two questions whose answers are timed.
const PAUSE: Duration = Duration::from_millis(1);
/// An A record for the name of the question (RFC 1035 §4.1.3), which nobody may cache.
const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 192, 0, 2, 1];
const MESSAGE_BYTES: usize = 512;

/// Asks one server for the address of one name.
pub(crate) struct Client {
    socket: UdpSocket,
    query: Vec<u8>,
}

impl Client {
    pub(crate) fn new(socket: UdpSocket, server: SocketAddr, name: &str) -> anyhow::Result<Self> {
        socket.connect(server)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut query = vec![0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in name.split('.') {
            query.push(label.len().try_into()?);
            query.extend(label.bytes());
        }
        query.extend([0, 0, 1, 0, 1]);
        Ok(Self { socket, query })
    }

    /// Answers per second.
    pub(crate) fn rate(&mut self, during: Duration) -> anyhow::Result<f64> {
        let (begun, mut answers) = (Instant::now(), 0);
        while begun.elapsed() < during {
            answers += self.ask(WINDOW)?;
        }
        Ok(f64::from(answers) / begun.elapsed().as_secs_f64())
    }

    /// How long one answer takes after a pause, in ms.
    pub(crate) fn time(&mut self) -> anyhow::Result<f64> {
        thread::sleep(PAUSE);
        let begun = Instant::now();
        ensure!(self.ask(1)? == 1, "the answer has no address, or did not come within {TIMEOUT:?}");
        Ok(begun.elapsed().as_secs_f64() * 1e3)
    }

    /// Sends so many questions, and counts the answers that have an address.
    fn ask(&mut self, questions: u16) -> anyhow::Result<u32> {
        for id in 0..questions {
            self.query[..2].copy_from_slice(&id.to_be_bytes());
            self.socket.send(&self.query)?;
        }
        let mut reply = [0; MESSAGE_BYTES];
        let has_address = |_| self.socket.recv(&mut reply).ok().map(|_| u32::from(reply[7] > 0));
        Ok((0..questions).map_while(has_address).sum())
    }
}

/// Answers each question with the same address, until it is dropped.
pub(crate) struct Server(Arc<UdpSocket>);

impl Server {
    pub(crate) fn start(socket: UdpSocket) -> anyhow::Result<Self> {
        socket.set_read_timeout(Some(TIMEOUT))?;
        // All clients may ask at once.
        rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, 4 << 20)?;
        let server = Self(Arc::new(socket));
        let socket = Arc::downgrade(&server.0);
        thread::spawn(move || {
            let mut message = [0; MESSAGE_BYTES + RECORD.len()];
            while let Some(socket) = socket.upgrade() {
                let Ok((length, client)) = socket.recv_from(&mut message[..MESSAGE_BYTES]) else { continue };
                // The flags of a response, and the number of its records.
                (message[2], message[3], message[7]) = (0x81, 0x80, 1);
                message[length..][..RECORD.len()].copy_from_slice(&RECORD);
                // The client notices a loss.
                let _ = socket.send_to(&message[..length + RECORD.len()], client);
            }
        });
        Ok(server)
    }

    pub(crate) fn address(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.0.local_addr()?)
    }
}
