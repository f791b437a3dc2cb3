//! A client attached to a process: the supervisor's side.

use bytes::{Buf, BytesMut};
use rustix::event::PollFlags;
use std::{
    io::{self, Read, Write},
    os::unix::net::UnixStream,
};

use super::frame::Frame;

/// The limit of output that is buffered for one client. Beyond it, the client is behind.
pub(crate) const BUFFER_BYTES: usize = 256 << 10;

const READ_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) socket: UnixStream,
    input: BytesMut,
    output: BytesMut,
    /// Whether the client can still send. It may close its sending half and still read.
    speaks: bool,
    pub(crate) gone: bool,
}

impl Client {
    pub(crate) fn new(socket: UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Ok(Self { socket, input, output, speaks: true, gone: false })
    }

    /// The events to wait for. `poll` reports a hang-up in any case.
    pub(crate) fn interest(&self, hear: bool) -> PollFlags {
        let mut flags = PollFlags::empty();
        flags.set(PollFlags::IN, self.speaks && hear);
        flags.set(PollFlags::OUT, !self.output.is_empty());
        flags
    }

    pub(crate) fn tell(&mut self, frame: &Frame) {
        frame.encode(&mut self.output);
        self.flush();
    }

    pub(crate) fn flush(&mut self) {
        while !self.output.is_empty() && !self.gone {
            match self.socket.write(&self.output) {
                Ok(n) => self.output.advance(n),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => self.gone = true,
            }
        }
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.output.len() > BUFFER_BYTES
    }

    pub(crate) fn has_all(&self) -> bool {
        self.gone || self.output.is_empty()
    }

    /// Reads from the client. Returns the frames that are complete.
    pub(crate) fn hear(&mut self) -> Vec<Frame> {
        let mut bytes = [0; READ_BYTES];
        match self.socket.read(&mut bytes) {
            Ok(0) => self.speaks = false,
            Ok(n) => self.input.extend_from_slice(&bytes[..n]),
            Err(e) if matches!(e.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock) => {}
            Err(_) => self.gone = true,
        }
        let mut frames = Vec::new();
        loop {
            match Frame::decode(&mut self.input) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => return frames,
                Err(_) => {
                    self.gone = true;
                    return frames;
                }
            }
        }
    }
}
