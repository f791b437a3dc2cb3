//! Fuzzes all that the proxy parses itself. hyper and rustls parse the wire.

use hyper::header::HeaderValue;
use shoal_common::route::{Route, passwords};

use crate::{
    download::compress,
    guard,
    head::{
        self, Sender,
        tests::{FORGED, JUDGED},
    },
    sticky::Affinity,
    visitor::{self, Preamble},
};

const WITH_OPTIONS: &str = "GET /%2541/b;c//d.?e\nhost: a\nauthorization: Basic YTpi\naccept-encoding: br, gzip;q=0.5\n\
    cookie: a=1; shoal-task=00ff\nx-forwarded-for: [::1]:80, 10.0.0.1";

#[test]
fn request_head() {
    let seeds = Vec::from_iter(JUDGED.iter().map(|(text, _)| *text).chain([FORGED, WITH_OPTIONS]));
    let address = HeaderValue::from_static("192.0.2.1");
    shoal_fuzz::run(&seeds, 20_000, |input| {
        let Some(mut head) = head::tests::head(&String::from_utf8_lossy(input)) else { return };
        let Ok(authority) = head::authority(&head) else { return };
        let path = head::comparable(head.uri.path()).into_owned();
        assert!(path.split(|b| *b == b'/').all(|segment| segment != b"." && segment != b".."));
        assert_eq!(path.iter().filter(|b| **b == b'/').count(), head.uri.path().matches('/').count());
        if let Some(loose) = guard::loosest(head.uri.path()) {
            assert!(loose.split(|b| *b == b'/').skip(1).all(|segment| !segment.is_empty() && !segment.ends_with(b".")));
        }
        assert!(head::without_prefix(head.uri.path(), "/a").starts_with('/'));
        let peer = [192, 0, 2, 1].into();
        assert_eq!(visitor::behind(peer, &head.headers, |_| false), Some(peer));
        let _ = (visitor::behind(peer, &head.headers, |_| true), Affinity::of(peer, &head.headers));
        let _ = (compress::is_accepted(&head.headers), crate::passwords::credentials(&head.headers));
        head::for_task(&mut head.headers, &authority, Sender { address: &address, is_tls: false, is_trusted: false });
        for (name, value) in &head.headers {
            match name.as_str().replace('_', "-").as_str() {
                "x-forwarded-for" => assert_eq!(value, address),
                "x-forwarded-host" => assert_eq!(value, authority),
                "x-forwarded-proto" => assert_eq!(value, "http"),
                other => assert!(!other.starts_with("x-forwarded-") && !["x-real-ip", "forwarded"].contains(&other)),
            }
            assert!(!["connection", "upgrade", "transfer-encoding", "host"].contains(&name.as_str()));
        }
    });
}

#[test]
fn route() {
    let seeds = [
        "Shop.Example.com.:8000",
        "a.test/api/v1/:80",
        "weight=5,cert=tls.pem,protocol=h2c,port=9,path=/x,host=a",
        "host=*.a.test,cert=tls,redirect=b,hsts=1h,auth=users,allow=10.0.0.0/8,allow=::1",
        "host=a,path=/x,port=1,compress=on,buffer=off,max-body=1.5m,timeout=90s,sticky=true,strip=true,page=p",
    ];
    shoal_fuzz::run(&seeds, 10_000, |input| {
        if let Ok(route) = String::from_utf8_lossy(input).parse::<Route>() {
            assert_eq!(route.to_string().parse(), Ok(route));
        }
    });
}

#[test]
fn proxy_protocol() {
    shoal_fuzz::run(&visitor::tests::HEADERS, 20_000, |input| {
        if let Ok(Some(whole @ Preamble::Header { length, .. })) = visitor::parse(input) {
            assert_eq!(visitor::parse(&input[..length]).unwrap(), Some(whole));
        }
    });
}

#[test]
fn password_file() {
    let digest = |length| "a".repeat(length);
    let seeds = [
        format!("a:$2y$04${}\n# b\n", digest(53)),
        format!("b:$apr1$salt${}:c\r\nd:$5$rounds=1000$s${}", digest(22), digest(43)),
    ];
    shoal_fuzz::run(&seeds.each_ref().map(String::as_str), 2_000, |input| {
        let users = passwords::read(input).unwrap_or_default();
        // The other schemes are too slow for this.
        let mut cheap = users.values().filter(|hash| hash.scheme == passwords::Scheme::Apr1);
        // libFuzzer learns the right hash of one password from the comparison. No hash may admit two.
        assert!(!cheap.any(|hash| ["one", "two"].iter().all(|it| crypt3_rs::crypt::apr1::verify(it, &hash.text))));
    });
}
