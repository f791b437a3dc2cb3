//! Messages between the daemon and a helper, over a Unix socket. Each message is its length (32 bits, big endian) and
//! MessagePack. Descriptors come with the first bytes (`SCM_RIGHTS`, unix(7)).

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::Path,
};
use tokio::{io::Interest, net::UnixStream};

/// Identifies this build (see `build.rs`). A helper of another build is replaced, because an assignment of another
/// build may fail to decode, or mean something else.
pub(crate) const BUILD: &str = env!("SHOAL_AGENT_BUILD");
/// The largest message: an assignment.
const MAX_BYTES: u32 = 256 << 20;
/// The most descriptors that come with one message: the proxy's listening sockets.
const MAX_FDS: usize = 4;

#[derive(Debug)]
pub(crate) struct Connection(UnixStream);

#[derive(Debug, Default)]
pub(crate) struct Frame {
    bytes: Vec<u8>,
    pub(crate) fds: Vec<OwnedFd>,
    /// Whether the kernel has dropped descriptors, because too many files are open.
    pub(crate) fds_lost: bool,
}

impl Frame {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self) -> io::Result<T> {
        shoal_rt::msgpack::from_slice(&self.bytes)
    }
}

/// Encodes a message, with its length in front.
pub(crate) fn encode<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; 4];
    rmp_serde::encode::write_named(&mut bytes, message).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    Ok(bytes)
}

impl From<UnixStream> for Connection {
    fn from(stream: UnixStream) -> Self {
        Self(stream)
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Connection {
    pub(crate) async fn connect(socket: &Path) -> io::Result<Self> {
        UnixStream::connect(socket).await.map(Self)
    }

    /// Returns when the other end has gone, or sends something unasked. `UnixStream::readable` is not enough: it also
    /// returns for data that has been read since.
    pub(crate) async fn ends(&self) {
        let read = || receive(&self.0, &mut [0], &mut Frame::default());
        let _: io::Result<usize> = self.0.async_io(Interest::READABLE, read).await;
    }

    pub(crate) async fn send(&self, message: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        // Descriptors go with the first part only.
        let mut sent = self.0.async_io(Interest::WRITABLE, || send(&self.0, message, fds)).await?;
        while sent < message.len() {
            sent += self.0.async_io(Interest::WRITABLE, || send(&self.0, &message[sent..], &[])).await?;
        }
        Ok(())
    }

    /// Reads the next message. Returns `None` when the other end has gone.
    pub(crate) async fn receive(&self) -> io::Result<Option<Frame>> {
        let mut frame = Frame::default();
        let mut length = [0; 4];
        match self.fill(&mut length, &mut frame).await? {
            0 => return Ok(None),
            4 => {}
            _ => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
        let length = u32::from_be_bytes(length);
        if length > MAX_BYTES {
            return Err(io::Error::other(format!("a message of {length} bytes is longer than {MAX_BYTES}")));
        }
        let mut bytes = vec![0; length as usize];
        if self.fill(&mut bytes, &mut frame).await? < bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        frame.bytes = bytes;
        Ok(Some(frame))
    }

    /// Reads until the buffer is full or the other end has gone.
    async fn fill(&self, to: &mut [u8], frame: &mut Frame) -> io::Result<usize> {
        let mut done = 0;
        while done < to.len() {
            let got = self.0.async_io(Interest::READABLE, || receive(&self.0, &mut to[done..], frame)).await?;
            if got == 0 {
                break;
            }
            done += got;
        }
        Ok(done)
    }
}

fn send(stream: &UnixStream, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(io::Error::other(format!(
            "a message has {} file descriptors, and the limit is {MAX_FDS}",
            fds.len()
        )));
    }
    Ok(sendmsg(stream, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?)
}

fn receive(stream: &UnixStream, to: &mut [u8], frame: &mut Frame) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
    let got = recvmsg(stream, &mut [IoSliceMut::new(to)], &mut control, flags)?;
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(fds) = message {
            frame.fds.extend(fds);
        }
    }
    frame.fds_lost |= got.flags.contains(ReturnFlags::CTRUNC);
    Ok(got.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture,
        resolver::wire::{Reply, Request},
    };
    use std::{net::UdpSocket, sync::Arc};
    use tokio::io::AsyncWriteExt;

    async fn heard<T: DeserializeOwned>(connection: &Connection) -> T {
        connection.receive().await.unwrap().unwrap().decode().unwrap()
    }

    #[tokio::test]
    async fn messages_arrive_and_a_closed_connection_is_no_error() {
        let (here, there) = UnixStream::pair().unwrap();
        let (mut here, there) = (Connection(here), Connection(there));
        let big = Arc::new(fixture::assignment(3, &(1..=200).collect::<Vec<u64>>()));
        let set_assignment = encode(&Request::SetAssignment(Arc::clone(&big))).unwrap();
        let failed = encode(&Reply::Failed("no".to_owned())).unwrap();
        let said = async {
            here.send(&set_assignment, &[]).await.unwrap();
            here.send(&failed, &[]).await.unwrap();
        };
        let ((), told) = tokio::join!(said, heard::<Request>(&there));
        match told {
            Request::SetAssignment(told) => assert_eq!(told, big),
            other => panic!("{other:?}"),
        }
        assert_eq!(heard::<Reply>(&there).await, Reply::Failed("no".to_owned()));
        here.0.write_all(&u32::MAX.to_be_bytes()).await.unwrap();
        assert!(there.receive().await.is_err());
        drop(here);
        assert!(there.receive().await.unwrap().is_none());
    }

    #[tokio::test]
    async fn descriptors_come_with_the_message_that_they_were_sent_with() {
        let (here, there) = UnixStream::pair().unwrap();
        let (here, there) = (Connection(here), Connection(there));
        let sockets = [(); MAX_FDS].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let fds: Vec<BorrowedFd<'_>> = sockets.iter().map(AsFd::as_fd).collect();
        here.send(&encode(&Reply::Done).unwrap(), &[]).await.unwrap();
        here.send(&encode(&Reply::NeedsSockets).unwrap(), &fds).await.unwrap();
        here.send(&encode(&Reply::Done).unwrap(), &[]).await.unwrap();
        let came = [(); 3].map(|()| there.receive());
        let came: Vec<Frame> = futures::future::try_join_all(came).await.unwrap().into_iter().flatten().collect();
        assert_eq!(came.iter().map(|frame| frame.fds.len()).collect::<Vec<_>>(), [0, MAX_FDS, 0]);
        let mut there = came.into_iter().flat_map(|frame| frame.fds).map(UdpSocket::from);
        assert!(sockets.iter().all(|here| {
            let there = there.next().unwrap();
            here.local_addr().unwrap() == there.local_addr().unwrap()
        }));
    }
}
