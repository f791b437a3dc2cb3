//! Sends a container's lines to journald or syslog, besides its log. A thread does that, so a slow or dead receiver loses
//! lines and never blocks the container.

use jiff::tz::TimeZone;
use rustix::net::{RecvFlags, recv};
use shoal_common::{Timestamp, label};
use shoal_common::{
    port::Protocol,
    service::log::{Forward, Server, Sink, Syslog},
};
use std::{
    io::{self, Write as _},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs as _, UdpSocket},
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use super::{LogLine, LogStream};
use crate::container::record::Record;

const JOURNAL: &str = "/run/systemd/journal/socket";
const SYSLOG: &str = "/dev/log";
/// The limits of the queue to the receiver, in pieces of output and in bytes. A piece is often a single line.
const WAITING: usize = 8192;
const WAITING_BYTES: usize = 8 << 20;
/// The timeout of a connect, of one write, and of sending the last lines after the container has ended.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a failed attempt to connect. Lines are lost meanwhile.
const PAUSE: Duration = Duration::from_secs(1);

/// This file in the container's directory is touched when a line is lost, so that the daemon can tell.
const UNDELIVERED: &str = "undelivered";

/// Whether the receiver has not taken a line of the container with this directory, within this time.
pub(crate) fn has_lost_lines(dir: &Path, within: Duration) -> bool {
    let touched = std::fs::metadata(dir.join(UNDELIVERED)).and_then(|about| about.modified());
    touched.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < within))
}

/// What each message says about its container.
#[derive(Debug, Clone)]
struct Origin {
    to: Sink,
    tag: String,
    name: String,
    id: String,
    image: String,
    host: String,
}

/// The number of lines that were lost just before, and some encoded lines.
type Piece = (u64, Vec<u8>);

#[derive(Debug)]
pub(crate) struct Forwarder {
    origin: Origin,
    marker: PathBuf,
    /// The queue, and a channel that closes when the thread ends. The thread starts only with the first line, because a
    /// supervisor must have no threads when it forks.
    running: Option<(SyncSender<Piece>, Receiver<()>)>,
    waiting_bytes: Arc<AtomicUsize>,
    /// The number of lines that were dropped because the queue was full.
    lost: u64,
}

impl Forwarder {
    pub(crate) fn new(forward: &Forward, record: &Record, dir: &Path) -> Self {
        let named = [label::CONTAINER_NAME, label::TASK_NAME].iter().find_map(|key| record.labels.get(*key));
        // In a record of an earlier release, a user may have written these labels.
        let name = named.filter(|name| name.bytes().all(|byte| byte.is_ascii_graphic())).unwrap_or(&record.id).clone();
        let host =
            std::fs::read_to_string("/proc/sys/kernel/hostname").map_or_else(|_| "-".into(), |name| name.trim().into());
        let (id, image) = (record.id.clone(), record.image.clone());
        let origin = Origin { to: forward.to.clone(), tag: forward.tag_of(&name, &id, &image), name, id, image, host };
        Self { origin, marker: dir.join(UNDELIVERED), running: None, waiting_bytes: Arc::default(), lost: 0 }
    }

    /// Queues complete lines, encoded as in the log.
    pub(crate) fn send(&mut self, encoded: &[u8]) {
        let (queue, _) = self.running.get_or_insert_with(|| {
            let ((queue, pieces), (alive, ended), origin) =
                (sync_channel(WAITING), sync_channel(0), self.origin.clone());
            let (waiting_bytes, marker) = (Arc::clone(&self.waiting_bytes), self.marker.clone());
            // Without the thread the queue is closed, and all lines count as lost.
            let _ = thread::Builder::new().name("forward".into()).spawn(move || {
                let _alive = alive;
                deliver(
                    &origin,
                    &marker,
                    pieces
                        .iter()
                        .inspect(|(_, piece): &Piece| _ = waiting_bytes.fetch_sub(piece.len(), Ordering::Relaxed)),
                );
            });
            (queue, ended)
        });
        let has_room = self.waiting_bytes.fetch_add(encoded.len(), Ordering::Relaxed) < WAITING_BYTES;
        if has_room && queue.try_send((self.lost, encoded.to_vec())).is_ok() {
            self.lost = 0;
        } else {
            self.waiting_bytes.fetch_sub(encoded.len(), Ordering::Relaxed);
            self.lost += super::lines(encoded);
        }
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        if let Some((queue, ended)) = self.running.take() {
            // No later line will carry the number of the last lost ones.
            let deadline = Instant::now() + TIMEOUT;
            while self.lost > 0
                && matches!(queue.try_send((self.lost, Vec::new())), Err(TrySendError::Full(_)))
                && Instant::now() < deadline
            {
                thread::sleep(TIMEOUT / 100);
            }
            drop(queue);
            let _ = ended.recv_timeout(TIMEOUT);
        }
    }
}

fn deliver(origin: &Origin, marker: &Path, pieces: impl Iterator<Item = Piece>) {
    let (mut connection, mut next_attempt, mut lost) = (None::<Connection>, Instant::now(), 0);
    let mut send = |line: &LogLine| {
        let message = origin.message(line);
        if connection.as_mut().is_some_and(|open| open.send(&message).is_ok()) {
            return true;
        }
        // UDP tells of a closed port only at the next line, and a new socket knows nothing of it.
        if matches!(connection.take(), Some(Connection::Udp(_))) {
            next_attempt = Instant::now() + PAUSE;
        }
        if Instant::now() >= next_attempt {
            connection = Connection::open(&origin.to).and_then(|mut new| new.send(&message).map(|()| new)).ok();
            if connection.is_none() {
                next_attempt = Instant::now() + PAUSE;
            }
        }
        connection.is_some()
    };
    let mut marked: Option<Instant> = None;
    let mut mark = || {
        if marked.is_none_or(|at| at.elapsed() >= PAUSE) {
            // Without the file, only the finding is missing.
            let _ = std::fs::write(marker, "\n");
            marked = Some(Instant::now());
        }
    };
    for (before, piece) in pieces {
        lost += before;
        if before > 0 {
            mark();
        }
        let mut lines = piece.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        loop {
            if lost > 0 && send(&super::lost(lost, "the receiver was slow or absent; 'shoal logs' may have them")) {
                lost = 0;
            }
            let Some(line) = lines.next() else { break };
            if !send(&line) {
                lost += 1;
                mark();
            }
        }
    }
}

enum Connection {
    Local(UnixDatagram),
    Udp(UdpSocket),
    Tcp(TcpStream),
}

impl Connection {
    fn open(to: &Sink) -> io::Result<Self> {
        let Sink::Syslog(Syslog { server: Some(Server { protocol, at }), .. }) = to else {
            let socket = UnixDatagram::unbound()?;
            socket.connect(if *to == Sink::Journald { JOURNAL } else { SYSLOG })?;
            socket.set_write_timeout(Some(TIMEOUT))?;
            return Ok(Self::Local(socket));
        };
        let connect = |at: SocketAddr| -> io::Result<Self> {
            if *protocol == Protocol::Tcp {
                let stream = TcpStream::connect_timeout(&at, TIMEOUT)?;
                stream.set_write_timeout(Some(TIMEOUT))?;
                return Ok(Self::Tcp(stream));
            }
            let any = if at.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
            socket.connect(at).map(|()| Self::Udp(socket))
        };
        at.to_socket_addrs()?.find_map(|at| connect(at).ok()).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    fn send(&mut self, message: &str) -> io::Result<()> {
        match self {
            Self::Local(socket) => socket.send(message.as_bytes()).map(drop),
            Self::Udp(socket) => socket.send(message.as_bytes()).map(drop),
            // The first write to a connection that the receiver has closed succeeds, and is lost.
            Self::Tcp(stream) if is_closed(stream) => Err(io::ErrorKind::NotConnected.into()),
            // The newline ends the message (RFC 6587 §3.4.2).
            Self::Tcp(stream) => stream.write_all(message.as_bytes()),
        }
    }
}

/// Whether the receiver has closed the connection. It has no reason to send anything, so what it sends is discarded.
fn is_closed(stream: &TcpStream) -> bool {
    match recv(stream, &mut [0; 512][..], RecvFlags::DONTWAIT) {
        Ok((length, _)) => length == 0,
        Err(error) => error != rustix::io::Errno::AGAIN,
    }
}

/// A time as RFC 3164 §4.1.2 writes it. The format has no zone, and means the sender's.
fn local_time(time: Timestamp, zone: &TimeZone) -> String {
    let time = TimeZone::UTC.to_timestamp(time.utc()).unwrap_or_default();
    zone.to_datetime(time).strftime("%b %e %H:%M:%S").to_string()
}

impl Origin {
    /// Formats a line with Docker's fields and priorities. A line has no newline, so it cannot inject another field or message.
    fn message(&self, line: &LogLine) -> String {
        let Self { tag, name, id, image, host, .. } = self;
        let (text, severity) = (&line.text, if line.stream == LogStream::Stderr { 3 } else { 6 });
        let Sink::Syslog(syslog) = &self.to else {
            let partial = if line.partial { "CONTAINER_PARTIAL_MESSAGE=true\n" } else { "" };
            return format!(
                "MESSAGE={text}\nPRIORITY={severity}\nSYSLOG_IDENTIFIER={tag}\nCONTAINER_TAG={tag}\nCONTAINER_NAME={name}\n\
                 CONTAINER_ID={id}\nCONTAINER_ID_FULL={id}\nIMAGE_NAME={image}\n{partial}"
            );
        };
        let priority = syslog.facility.unwrap_or(3) * 8 + severity;
        let time = Timestamp(line.time_ms);
        if syslog.is_rfc5424 {
            return format!("<{priority}>1 {} {host} {tag:.48} - - - {text}\n", time.rfc3339_millis());
        }
        match &syslog.server {
            Some(_) => format!("<{priority}>{} {host} {tag}: {text}\n", local_time(time, &TimeZone::system())),
            // The host's syslog daemon adds the time and the host name itself.
            None => format!("<{priority}>{tag}: {text}\n"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::writer::Lines;
    use shoal_common::service::LogPolicy;
    use std::{
        io::{BufRead as _, Read as _},
        net::TcpListener,
    };

    fn forwarder(driver: &str, options: &[(&str, &str)]) -> Forwarder {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let labels = [("shoal.task.name".to_owned(), "web.1".to_owned())].into();
        let record = Record { id: "task-7".into(), image: "nginx".into(), labels, ..Record::default() };
        let mut forwarder = Forwarder::new(
            &LogPolicy::of_options(driver, &options).unwrap().forward.unwrap(),
            &record,
            "/nonexistent".as_ref(),
        );
        forwarder.origin.host = "w1".into();
        forwarder
    }

    #[test]
    fn the_last_lines_reach_a_server_before_the_supervisor_ends() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("tcp://{}", server.local_addr().unwrap());
        let mut forwarder = forwarder("syslog", &[("syslog-address", &address), ("tag", "shop/{{.Name}}")]);
        let (mut encoded, mut got) = (Vec::new(), String::new());
        Lines::new(LogStream::Stderr).push(b"one\ntwo\n", 86_400_000, &mut encoded);
        forwarder.send(&encoded);
        drop(forwarder);
        server.accept().unwrap().0.read_to_string(&mut got).unwrap();
        let day = Timestamp(86_400_000);
        let time = local_time(day, &TimeZone::system());
        assert_eq!(got, format!("<27>{time} w1 shop/web.1: one\n<27>{time} w1 shop/web.1: two\n"));
        assert_eq!(local_time(day, &TimeZone::fixed(jiff::tz::offset(2))), "Jan  2 02:00:00");
    }

    #[test]
    fn no_line_is_lost_to_a_server_that_closes_idle_connections() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("tcp://{}", server.local_addr().unwrap());
        let mut forwarder = forwarder("syslog", &[("syslog-address", &address)]);
        for word in ["one", "two", "three"] {
            let (mut encoded, mut got) = (Vec::new(), String::new());
            Lines::new(LogStream::Stdout).push(format!("{word}\n").as_bytes(), 0, &mut encoded);
            forwarder.send(&encoded);
            io::BufReader::new(server.accept().unwrap().0).read_line(&mut got).unwrap();
            assert!(got.ends_with(&format!(": {word}\n")), "{got}");
        }
    }

    #[test]
    fn each_format_has_the_name_and_the_priority() {
        let line = LogLine { time_ms: 5, stream: LogStream::Stdout, text: "up".into(), partial: false, missed: false };
        let modern = forwarder("syslog", &[("syslog-format", "rfc5424"), ("syslog-facility", "local0")]);
        assert_eq!(modern.origin.message(&line), "<134>1 1970-01-01T00:00:00.005Z w1 web.1 - - - up\n");
        let fields = forwarder("journald", &[]).origin.message(&line);
        assert!(
            fields.starts_with("MESSAGE=up\nPRIORITY=6\n") && fields.contains("\nCONTAINER_NAME=web.1\n"),
            "{fields}"
        );
    }
}
