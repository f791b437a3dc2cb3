//! TCP throughput between two hosts on this machine: over WireGuard alone, and between containers on an encrypted overlay.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a failure is the report, and a table the result")]

#[path = "../tests/it/fixture/mod.rs"]
mod fixture;

use fixture::{
    Host,
    cluster::{task, v4},
    encrypted::meet,
};
use shoal_plan::Ns;
use std::{
    io::{Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    time::{Duration, Instant},
};

const ROUNDS: usize = 5;
const EACH: Duration = Duration::from_secs(1);

/// Megabits per second.
fn measure(from: (&Host, Ns), to: (&Host, Ns), at: IpAddr, port: u16) -> f64 {
    let at = SocketAddr::new(at, port);
    let listener = to.0.inside(to.1, move || TcpListener::bind(at).unwrap()).join().unwrap();
    let receives = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let (mut buffer, mut bytes, begun) = (vec![0; 1 << 18], 0, Instant::now());
        loop {
            match stream.read(&mut buffer).unwrap() {
                0 => return bytes as f64 * 8e-6 / begun.elapsed().as_secs_f64(),
                length => bytes += length,
            }
        }
    });
    let sends = from.0.inside(from.1, move || {
        let mut stream = TcpStream::connect(at).unwrap();
        let (buffer, begun) = (vec![0; 1 << 18], Instant::now());
        while begun.elapsed() < EACH {
            stream.write_all(&buffer).unwrap();
        }
    });
    sends.join().unwrap();
    receives.join().unwrap()
}

#[tokio::main]
async fn main() {
    let [a, b] = Host::pair();
    meet([&a, &b]).await;
    // The table there lets only VXLAN through the tunnel.
    for host in [&a, &b] {
        host.run(Ns::Tunnel, "nft flush ruleset");
    }
    let (mut alone, mut overlay) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let port = 7000 + round as u16;
        alone.push(measure((&a, Ns::Tunnel), (&b, Ns::Tunnel), [192, 0, 2, 2].into(), port));
        overlay.push(measure((&a, task(11)), (&b, task(21)), v4(21).into(), port));
    }
    for (what, mut rates) in [("WireGuard alone", alone), ("encrypted overlay", overlay)] {
        rates.sort_by(f64::total_cmp);
        println!("{what:20} {:6.0} Mbit/s ({:.0} to {:.0})", rates[ROUNDS / 2], rates[0], rates[ROUNDS - 1]);
    }
}
