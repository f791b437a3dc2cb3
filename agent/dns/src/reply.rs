//! Encodes replies.

use hickory_proto::{
    ProtoError,
    op::{Edns, EmitAndCount, Metadata, Query, ResponseCode, emit_message_parts},
    rr::{
        DNSClass, Name, RecordType,
        rdata::{A, AAAA, SOA, SRV},
    },
    serialize::binary::{BinEncodable, BinEncoder},
};
use shoal_common::Generation;

use crate::query::Transport;

/// How long clients may cache our answers, in seconds. 1 is the smallest usable value: some clients take 0 for an
/// error. With more, clients keep using addresses that are gone.
pub const TTL_SECONDS: u32 = 1;

/// The largest UDP payload that we send or accept, in bytes. It never needs fragmentation (dnsflagday.net/2020).
pub const UDP_PAYLOAD: u16 = 1232;

/// The payload limit without EDNS (RFC 1035 §4.2.1).
const CLASSIC_UDP_PAYLOAD: u16 = 512;

/// An OPT record without options, in bytes (RFC 6891 §6.1.2).
const OPT_BYTES: u16 = 11;

/// A compression pointer (RFC 1035 §4.1.4) to the question's name, which has the same offset in every message.
const QUESTION_NAME: u16 = 0xc000 | 12;

/// The owner name of a record.
pub(crate) enum Owner<'a> {
    /// The name in the question, from this offset on. Encoded as a pointer, so the encoder need not search for the
    /// name.
    Question(u8),
    Name(&'a Name),
}

pub(crate) enum Content<'a> {
    A(A),
    Aaaa(AAAA),
    Ptr(&'a Name),
    Srv(SRV),
    Soa(SOA),
    /// At most 255 bytes.
    Txt(&'static str),
}

pub(crate) struct Record<'a> {
    pub(crate) owner: Owner<'a>,
    pub(crate) content: Content<'a>,
}

impl BinEncodable for Record<'_> {
    fn emit(&self, encoder: &mut BinEncoder<'_>) -> Result<(), ProtoError> {
        match self.owner {
            Owner::Question(into) => encoder.emit_u16(QUESTION_NAME + u16::from(into))?,
            Owner::Name(name) => name.emit(encoder)?,
        }
        let record_type = match self.content {
            Content::A(_) => RecordType::A,
            Content::Aaaa(_) => RecordType::AAAA,
            Content::Ptr(_) => RecordType::PTR,
            Content::Srv(_) => RecordType::SRV,
            Content::Soa(_) => RecordType::SOA,
            Content::Txt(_) => RecordType::TXT,
        };
        record_type.emit(encoder)?;
        DNSClass::IN.emit(encoder)?;
        encoder.emit_u32(TTL_SECONDS)?;
        let length = encoder.place::<u16>()?;
        match &self.content {
            Content::A(a) => a.emit(encoder)?,
            Content::Aaaa(aaaa) => aaaa.emit(encoder)?,
            Content::Ptr(name) => name.emit(encoder)?,
            Content::Srv(srv) => srv.emit(encoder)?,
            Content::Soa(soa) => soa.emit(encoder)?,
            Content::Txt(text) => encoder.emit_character_data(text)?,
        }
        let written = encoder.len_since_place(&length);
        length.replace(encoder, u16::try_from(written).map_err(|_| ProtoError::Message("record data is too long"))?)
    }
}

/// The SOA record of a negative answer (RFC 2308 §3). Only the minimum and the serial have a meaning; there are no zone
/// transfers.
pub(crate) fn start_of_authority(generation: Generation) -> SOA {
    let nobody = Name::root();
    // A serial wraps around by design (RFC 1982).
    SOA::new(nobody.clone(), nobody, generation.0 as u32, 3600, 600, 86_400, TTL_SECONDS)
}

/// The records of a reply.
#[derive(Default)]
pub(crate) struct Body<'a> {
    pub(crate) answers: Vec<Record<'a>>,
    pub(crate) authorities: Vec<Record<'a>>,
    /// Additional records, which are left out if they do not fit.
    pub(crate) additionals: Vec<Record<'a>>,
}

/// Where a reply goes, and the query that it answers.
pub(crate) struct Addressee<'a> {
    pub(crate) metadata: Metadata,
    pub(crate) question: Option<&'a Query>,
    /// The query's EDNS record. If the query has one, the reply has one too.
    pub(crate) edns: Option<&'a Edns>,
    pub(crate) transport: Transport,
}

/// One section of a reply. It leaves room for the OPT record, so that even a truncated reply has one.
struct Section<'a, 'r> {
    records: &'r [Record<'a>],
    limit: u16,
    /// Whether leaving out records counts as truncation (RFC 2181 §9).
    required: bool,
    then_limit: u16,
}

impl EmitAndCount for Section<'_, '_> {
    fn emit(&mut self, encoder: &mut BinEncoder<'_>) -> Result<usize, ProtoError> {
        encoder.set_max_size(self.limit);
        let emitted = match encoder.emit_all(self.records.iter()) {
            Err(ProtoError::NotAllRecordsWritten { count, .. }) if !self.required => Ok(count),
            other => other,
        };
        encoder.set_max_size(self.then_limit);
        emitted
    }
}

impl Addressee<'_> {
    fn payload_limit(&self) -> u16 {
        match (self.transport, self.edns) {
            (Transport::Tcp, _) => u16::MAX,
            (Transport::Udp, None) => CLASSIC_UDP_PAYLOAD,
            (Transport::Udp, Some(edns)) => edns.max_payload().clamp(CLASSIC_UDP_PAYLOAD, UDP_PAYLOAD),
        }
    }

    /// Encodes the reply. `None` if that fails, which only a question that was never in wire form can cause.
    pub(crate) fn reply(&self, code: ResponseCode, body: &Body<'_>) -> Option<Vec<u8>> {
        let limit = self.payload_limit();
        let edns = self.edns.map(|_| {
            let mut edns = Edns::new();
            edns.set_max_payload(UDP_PAYLOAD);
            edns
        });
        let before_opt = if edns.is_some() { limit - OPT_BYTES } else { limit };
        let mut metadata = Metadata::response_from_request(&self.metadata);
        metadata.response_code = code;
        metadata.recursion_available = true;
        // An error reply is not authoritative.
        metadata.authoritative = matches!(code, ResponseCode::NoError | ResponseCode::NXDomain);
        let section = |records, required, then_limit| Section { records, limit: before_opt, required, then_limit };

        let mut bytes = Vec::with_capacity(usize::from(CLASSIC_UDP_PAYLOAD));
        let mut encoder = BinEncoder::new(&mut bytes);
        emit_message_parts(
            &metadata,
            &mut self.question.into_iter(),
            &mut section(&body.answers, true, before_opt),
            &mut section(&body.authorities, true, before_opt),
            &mut section(&body.additionals, false, limit),
            edns.as_ref(),
            None,
            &mut encoder,
        )
        .ok()?;
        // A record that did not fit has left bytes after the end.
        encoder.trim();
        Some(bytes)
    }
}

/// A `SERVFAIL` reply to a query that could not be forwarded.
pub(crate) fn server_failure(metadata: &Metadata, question: &Query, edns: Option<&Edns>) -> Option<Vec<u8>> {
    let to = Addressee { metadata: *metadata, question: Some(question), edns, transport: Transport::Udp };
    to.reply(ResponseCode::ServFail, &Body::default())
}
