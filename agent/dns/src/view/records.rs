//! The records of one name.

use hickory_proto::rr::{
    Name, RecordType,
    rdata::{A, AAAA, SOA, SRV},
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use crate::{
    chance::Chance,
    instance::Instance,
    reply::{Body, Content, Owner, Record, start_of_authority},
};

/// All records of a name. A name without records exists because others are below it (RFC 8020).
#[derive(Debug, Clone, Default)]
pub(super) struct Records {
    pub(super) v4: Vec<Ipv4Addr>,
    pub(super) v6: Vec<Ipv6Addr>,
    /// The SRV records: each port with the endpoint that serves it.
    pub(super) services: Vec<(u16, Instance)>,
    pub(super) pointer: Option<Name>,
    pub(super) text: Option<&'static str>,
    pub(super) authority: Option<SOA>,
}

/// The record types that may answer an ANY query. One of them is enough (RFC 8482 §4.1).
const TYPES: [RecordType; 6] =
    [RecordType::A, RecordType::AAAA, RecordType::SRV, RecordType::PTR, RecordType::TXT, RecordType::SOA];

impl Records {
    /// The records of a view's domain itself.
    pub(super) fn of_domain(generation: shoal_common::Generation) -> Self {
        Self { authority: Some(start_of_authority(generation)), ..Self::default() }
    }

    pub(super) fn of_addresses(addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        let mut records = Self::default();
        // Several tasks can be on one host, and an answer has each record once.
        for ip in addresses.into_iter().collect::<BTreeSet<IpAddr>>() {
            match ip {
                IpAddr::V4(ip) => records.v4.push(ip),
                IpAddr::V6(ip) => records.v6.push(ip),
            }
        }
        records
    }

    pub(super) fn has_addresses(&self) -> bool {
        !self.v4.is_empty() || !self.v6.is_empty()
    }

    /// For an A or AAAA query, whether the name has an address of that family. True for all other query types.
    pub(super) fn has_family(&self, wanted: RecordType) -> bool {
        match wanted {
            RecordType::A => !self.v4.is_empty(),
            RecordType::AAAA => !self.v6.is_empty(),
            _ => true,
        }
    }

    pub(super) fn shuffle(&mut self, chance: &mut Chance) {
        chance.shuffle(&mut self.v4);
        chance.shuffle(&mut self.v6);
        chance.shuffle(&mut self.services);
    }

    /// The answer to a question for one type.
    pub(super) fn body(&self, wanted: RecordType) -> Body<'_> {
        let contents = match wanted {
            RecordType::ANY => TYPES.iter().map(|each| self.of_type(*each)).find(|found| !found.is_empty()),
            _ => Some(self.of_type(wanted)),
        };
        let contents = contents.unwrap_or_default();
        let mut additionals = Vec::new();
        if matches!(contents.first(), Some(Content::Srv(_))) {
            for (_, instance) in &self.services {
                let v4 = instance.v4.map(|ip| Content::A(A(ip)));
                let v6 = instance.v6.map(|ip| Content::Aaaa(AAAA(ip)));
                let glue = v4.into_iter().chain(v6);
                additionals.extend(glue.map(|content| Record { owner: Owner::Name(&instance.target), content }));
            }
        }
        let answers = contents.into_iter().map(|content| Record { owner: Owner::Question(0), content }).collect();
        Body { answers, additionals, ..Body::default() }
    }

    fn of_type(&self, wanted: RecordType) -> Vec<Content<'_>> {
        match wanted {
            RecordType::A => self.v4.iter().map(|ip| Content::A(A(*ip))).collect(),
            RecordType::AAAA => self.v6.iter().map(|ip| Content::Aaaa(AAAA(*ip))).collect(),
            RecordType::SRV => {
                // Tasks with the same host name have the same record.
                let mut seen = BTreeSet::new();
                let services = self.services.iter().filter(|(port, instance)| seen.insert((port, &instance.target)));
                services.map(|(port, instance)| Content::Srv(SRV::new(0, 0, *port, instance.target.clone()))).collect()
            }
            RecordType::PTR => self.pointer.iter().map(Content::Ptr).collect(),
            RecordType::TXT => self.text.iter().map(|text| Content::Txt(text)).collect(),
            RecordType::SOA => self.authority.iter().map(|soa| Content::Soa(soa.clone())).collect(),
            _ => Vec::new(),
        }
    }
}
