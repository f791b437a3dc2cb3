//! Fuzzes all that the proxy parses itself. hyper and rustls parse the wire.

use hyper::header::HeaderValue;
use shoal_common::route::Route;

use crate::head::{
    self, Sender,
    tests::{FORGED, JUDGED},
};

#[test]
fn request_head() {
    let seeds = Vec::from_iter(JUDGED.iter().map(|(text, _)| *text).chain([FORGED]));
    let address = HeaderValue::from_static("192.0.2.1");
    shoal_fuzz::run(&seeds, 20_000, |input| {
        let Some(mut head) = head::tests::head(&String::from_utf8_lossy(input)) else { return };
        let Ok(authority) = head::authority(&head) else { return };
        let path = head::comparable(head.uri.path()).into_owned();
        assert!(path.split(|b| *b == b'/').all(|segment| segment != b"." && segment != b".."));
        assert_eq!(path.iter().filter(|b| **b == b'/').count(), head.uri.path().matches('/').count());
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
    let seeds =
        ["Shop.Example.com.:8000", "a.test/api/v1/:80", "weight=5,cert=tls.pem,protocol=h2c,port=9,path=/x,host=a"];
    shoal_fuzz::run(&seeds, 10_000, |input| {
        if let Ok(route) = String::from_utf8_lossy(input).parse::<Route>() {
            assert_eq!(route.to_string().parse(), Ok(route));
        }
    });
}
