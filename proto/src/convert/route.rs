//! Converts routes, and the settings of proxies.

use crate::pb;
use shoal_common::{
    Invalid, LogIndex, NodeId, Timestamp,
    assignment::{ProxyAssignment, RouteBackend, RouteFile, RoutesAssignment},
    proxy::{AccountBinding, ProxySettings},
    route::{Authority, RouteCheck},
};
use std::collections::BTreeMap;

use super::{
    field::{each, id, message, parsed, port, subnet},
    reach::texts,
};

impl TryFrom<pb::ProxyAssignment> for ProxyAssignment {
    type Error = Invalid;
    fn try_from(p: pb::ProxyAssignment) -> Result<Self, Invalid> {
        Ok(Self {
            cluster: p.cluster,
            authority: match p.authority.as_str() {
                "" => None,
                "public" => Some(Authority::Public),
                "chosen" => Some(Authority::Chosen),
                other => return Err(Invalid::new("authority", other, "public or chosen")),
            },
            thumbprint: Some(p.thumbprint).filter(|it| !it.is_empty()),
            trusted: each("trusted", p.trusted, |field, net| subnet(field, &net))?,
            certificates: LogIndex(p.certificates),
            proxy_protocol: p.proxy_protocol,
            files: p.files.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            reserved: p.reserved.iter().map(|name| name.parse()).collect::<Result<_, _>>()?,
        })
    }
}

impl TryFrom<pb::RouteFile> for RouteFile {
    type Error = Invalid;
    fn try_from(f: pb::RouteFile) -> Result<Self, Invalid> {
        Ok(Self { kind: f.kind.parse()?, name: f.name.parse()?, stored: Timestamp(f.stored_ms) })
    }
}

impl From<RouteFile> for pb::RouteFile {
    fn from(RouteFile { kind, name, stored }: RouteFile) -> Self {
        Self { kind: kind.to_string(), name: name.into(), stored_ms: stored.0 }
    }
}

impl From<ProxyAssignment> for pb::ProxyAssignment {
    fn from(p: ProxyAssignment) -> Self {
        let authority = match p.authority {
            None => "",
            Some(Authority::Public) => "public",
            Some(Authority::Chosen) => "chosen",
        };
        Self {
            cluster: p.cluster,
            authority: authority.to_owned(),
            thumbprint: p.thumbprint.unwrap_or_default(),
            trusted: texts(p.trusted),
            certificates: p.certificates.0,
            proxy_protocol: p.proxy_protocol,
            files: p.files.into_iter().map(Into::into).collect(),
            reserved: texts(p.reserved),
        }
    }
}

pub(super) fn routes(service: &str, all: Vec<pb::RouteAssignment>) -> Result<Option<RoutesAssignment>, Invalid> {
    if all.is_empty() {
        return Ok(None);
    }
    let backend = |_, it| backend(it);
    let routes = each("routes", all, |field, r| Ok((parsed(&*field, &r.route)?, each(&field, r.backends, backend)?)))?;
    Ok(Some(RoutesAssignment { service: parsed("name", service)?, routes }))
}

pub(super) fn backend(b: pb::RouteBackend) -> Result<RouteBackend, Invalid> {
    let (slot, node) = (message("slot", b.slot)?, id("node", b.node, NodeId)?);
    Ok(RouteBackend { slot, node, port: port("port", b.port)?, is_h2c: b.is_h2c, serves: b.serves })
}

pub(super) fn backend_entry(RouteBackend { slot, node, port, is_h2c, serves }: RouteBackend) -> pb::RouteBackend {
    pb::RouteBackend { slot: Some(slot.into()), node: node.0, port: port.into(), is_h2c, serves }
}

pub(super) fn route_entries(of: Option<RoutesAssignment>) -> (String, Vec<pb::RouteAssignment>) {
    let Some(RoutesAssignment { service, routes }) = of else { return Default::default() };
    let routes = routes.into_iter().map(|(route, backends)| pb::RouteAssignment {
        route: route.into(),
        backends: backends.into_iter().map(backend_entry).collect(),
    });
    (service.into(), routes.collect())
}

pub(super) fn route_ports(ports: &BTreeMap<u32, u32>) -> Result<BTreeMap<u16, u16>, Invalid> {
    ports.iter().map(|(target, own)| Ok((port("route_ports", *target)?, port("route_ports", *own)?))).collect()
}

impl TryFrom<pb::RouteCheck> for RouteCheck {
    type Error = Invalid;
    fn try_from(c: pb::RouteCheck) -> Result<Self, Invalid> {
        let pb::RouteCheck { host, path, port: number, is_h2c, old_passes, found_at } = c;
        let found_at = if found_at.is_empty() { None } else { Some(found_at.parse()?) };
        Ok(Self { host: host.parse()?, path, port: port("port", number)?, is_h2c, old_passes, found_at })
    }
}

impl From<RouteCheck> for pb::RouteCheck {
    fn from(RouteCheck { host, path, port, is_h2c, old_passes, found_at }: RouteCheck) -> Self {
        let found_at = found_at.map(String::from).unwrap_or_default();
        Self { host: host.into(), path, port: port.into(), is_h2c, old_passes, found_at }
    }
}

impl pb::ProxyChange {
    /// Whether it has any setting of ACME.
    pub fn names_acme(&self) -> bool {
        [&self.acme_email, &self.acme_directory, &self.acme_ca, &self.acme_eab_kid].iter().any(|it| it.is_some())
    }

    /// The settings after this change.
    pub fn applied_to(&self, mut settings: ProxySettings) -> Result<ProxySettings, Invalid> {
        let former_ca = settings.directory().map(str::to_owned);
        let texts = [
            (&self.acme_email, &mut settings.acme_email),
            (&self.acme_directory, &mut settings.acme_directory),
            (&self.acme_ca, &mut settings.acme_ca),
        ];
        for (given, setting) in texts {
            if let Some(given) = given {
                *setting = Some(given.clone()).filter(|text| !text.is_empty());
            }
        }
        match self.acme_eab_kid.as_deref() {
            None if settings.directory() == former_ca.as_deref() => {}
            None | Some("") => settings.acme_binding = None,
            Some(id) => settings.acme_binding = Some(AccountBinding::new(id, &self.acme_eab_key)?),
        }
        if let Some(list) = &self.constraints {
            settings.constraints =
                list.texts.iter().map(|it| parsed("proxy-constraint", it)).collect::<Result<_, _>>()?;
        }
        if let Some(list) = &self.trusted {
            settings.trusted = list.texts.iter().map(|it| subnet("proxy-trust", it)).collect::<Result<_, _>>()?;
        }
        settings.proxy_protocol = self.proxy_protocol.unwrap_or(settings.proxy_protocol);
        settings.check().map(|()| settings)
    }
}
