//! Any bytes as a container's query, and as what an upstream server sends for it. No socket is opened.

use hickory_proto::{
    op::{Edns, Message, OpCode},
    rr::{Name, RData, Record, RecordType, rdata::A},
};

use super::*;
use crate::{
    Outcome, Scope, UDP_PAYLOAD, Zone, answer,
    fixture::{BLUE, GREEN, assignment},
};

const ID: u16 = 0xbeef;

/// An input is a stream of frames: the query, then the replies.
fn seed(name: &str, wanted: RecordType) -> Vec<u8> {
    let name = Name::from_ascii(name).unwrap();
    let mut query = Message::new(ID, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(name.clone(), wanted));
    if wanted != RecordType::A {
        query.set_edns(Edns::new());
    }
    let mut reply = query.clone().into_response();
    reply.add_answer(Record::from_rdata(name, 60, RData::A(A([192, 0, 2, 1].into()))));
    let mut stream = Vec::new();
    for message in [query, reply] {
        write_frame(&mut stream, &message.to_vec().unwrap()).now_or_never().unwrap().unwrap();
    }
    stream
}

/// The ID, whether it is a response, and the first question.
fn head(message: &[u8]) -> (u16, bool, Option<Query>) {
    let mut decoder = BinDecoder::new(message);
    decoder.read_slice(12).expect("a message has a header");
    (u16::from_be_bytes([message[0], message[1]]), message[2] & 0x80 != 0, Query::read(&mut decoder).ok())
}

#[test]
fn dns() {
    let seeds = [
        seed("Example.com.", RecordType::A),
        seed("example.com.", RecordType::AAAA),
        seed("web.", RecordType::A),
        seed("tasks.web.blue.", RecordType::ANY),
        seed("_http._tcp.web.", RecordType::SRV),
        seed("web.blue.svc.cluster.local.", RecordType::A),
        seed("_web._tcp.marathon.mesos.", RecordType::SRV),
        seed("2.1.0.10.in-addr.arpa.", RecordType::PTR),
    ];
    let zone = Zone::of(&assignment()).with_views("kubernetes,mesos".parse().unwrap());
    let scope = Scope { networks: vec![BLUE, GREEN], ..Scope::default() };
    shoal_fuzz::run(&seeds, 10_000, |mut input| {
        let mut frame = || read_frame(&mut input).now_or_never().unwrap().ok().flatten();
        let Some(query) = frame() else { return };
        if let Outcome::Reply(reply) = answer(&query, Transport::Udp, &scope, &zone, 7) {
            assert!(reply.len() <= usize::from(UDP_PAYLOAD));
            assert_eq!(Message::from_vec(&reply).expect("our own reply is readable").id, head(&query).0);
        }
        let Parsed::Asked(asked) = parse(&query) else { return };
        let question = Some(asked.question.clone());
        let failure =
            server_failure(&asked.metadata, &asked.question, asked.edns.as_ref()).expect("it has a wire form");
        assert_eq!(head(&failure), (head(&query).0, true, question.clone()));
        let exchange = Exchange { id: ID, ..Exchange::new(&query, &asked.question) };
        while let Some(reply) = frame() {
            if exchange.answered_by(&reply).is_some() {
                assert_eq!(head(&reply), (ID, true, question.clone()), "a reply to something else counts");
            }
        }
    });
}
