//! Parses a query.

use hickory_proto::{
    op::{Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode},
    serialize::binary::{BinDecodable, BinDecoder},
};

/// How the query came. A reply over UDP may have to be truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// A query with one question.
pub(crate) struct Asked {
    pub(crate) metadata: Metadata,
    pub(crate) question: Query,
    pub(crate) edns: Option<Edns>,
}

/// What a datagram or frame contained.
pub(crate) enum Parsed {
    Asked(Box<Asked>),
    /// A malformed query, which gets an error reply. It includes the question if that was readable.
    Wrong(Metadata, Option<Query>, ResponseCode),
    /// A message that gets no reply, because it is too short for a header, or is a response itself.
    Noise,
}

pub(crate) fn parse(bytes: &[u8]) -> Parsed {
    let mut decoder = BinDecoder::new(bytes);
    let Ok(Header { metadata, counts }) = Header::read(&mut decoder) else { return Parsed::Noise };
    if metadata.message_type == MessageType::Response {
        // Two servers that reply to each other's responses would never stop.
        return Parsed::Noise;
    }
    if metadata.op_code != OpCode::Query {
        return Parsed::Wrong(metadata, None, ResponseCode::NotImp);
    }
    if counts.queries != 1 {
        return Parsed::Wrong(metadata, None, ResponseCode::FormErr);
    }
    let Ok(question) = Query::read(&mut decoder) else {
        return Parsed::Wrong(metadata, None, ResponseCode::FormErr);
    };
    let mut edns = None;
    // Most queries end here, or have one OPT record and no others.
    for (count, is_additional) in [(counts.answers, false), (counts.authorities, false), (counts.additionals, true)] {
        if count == 0 {
            continue;
        }
        match Message::read_records(&mut decoder, usize::from(count), is_additional, metadata.op_code) {
            Ok((_, found, _)) => edns = found,
            Err(_) => return Parsed::Wrong(metadata, Some(question), ResponseCode::FormErr),
        }
    }
    Parsed::Asked(Box::new(Asked { metadata, question, edns }))
}
