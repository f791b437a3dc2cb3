//! The certificates of routes: tries a CA when it is set, checks secrets before a route gets them, and takes requests for
//! renewals.

use shoal_common::{
    Invalid,
    proxy::ProxySettings,
    route::{HostName, split_address},
};
use shoal_control::certificates::{Candidate, Flaw, Trust, Verdict, judge, verdict};
use shoal_proto::{Call, pb};
use shoal_rt::clock;
use shoal_state::{AcmeAccount, CertificateSource, Command, RouteChange, State};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::timeout;

use super::{
    caller::{Caller, CallerState},
    find,
    plan::try_for,
    write::{request, write},
};
use crate::{
    Manager,
    refusal::Refusal,
    routes::{
        acme::{Ca, Cause, Failure, Registration},
        pem,
    },
};

/// How long a command waits for the CA. The leader tries again with the first order.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);

/// Registers at the CA of these settings, if the change names any of its settings. Returns what to tell the user, and the
/// account.
///
/// A failure does not refuse the change, because scripts set a CA before it runs. Only a binding that the CA refuses does.
pub(super) async fn register(
    state: &State,
    change: &pb::ProxyChange,
    settings: &ProxySettings,
) -> Result<(Option<pb::CaAnswer>, Option<Box<AcmeAccount>>), Refusal> {
    let binding = change.acme_eab_kid.as_ref().filter(|id| !id.is_empty());
    let refused = |id, why: String| Err(Invalid::because("acme-eab-kid", id, why).into());
    let Some(directory) = settings.directory() else {
        return binding.map_or(Ok((None, None)), |id| refused(id, "no CA is set: add --acme-directory".to_owned()));
    };
    if !change.names_acme() {
        return Ok((None, None));
    }
    let registered = async { Ca::of(settings)?.register(state.proxy.account_for(settings)).await };
    let late = || format!("the CA does not answer within {} s", REGISTER_TIMEOUT.as_secs());
    let mut answer = pb::CaAnswer { directory: directory.to_owned(), ..Default::default() };
    if Trust::of(directory) == Trust::Nobody {
        answer.warnings.push("this CA is for tests, so only names without a valid certificate use it".to_owned());
    } else if keeps_certificates(state, directory) {
        let note =
            "some names keep the certificates of the former CA until their renewal, or until 'shoal route renew'";
        answer.warnings.push(note.to_owned());
    }
    match (timeout(REGISTER_TIMEOUT, registered).await.unwrap_or_else(|_| Err(late().into())), binding) {
        (Ok(Registration { account, refused_contact }), _) => {
            answer.warnings.extend(refused_contact.map(|why| format!("the account lacks your address: {why}")));
            answer.account.clone_from(&account.url);
            Ok((Some(answer), Some(Box::new(account))))
        }
        (Err(Failure { why, cause }), Some(id)) if cause != Cause::Other => refused(id, why),
        (Err(Failure { why, .. }), _) => Ok((Some(pb::CaAnswer { error: why, ..answer }), None)),
    }
}

/// Whether a routed name would keep the certificate of another CA, although nothing is wrong with this one.
fn keeps_certificates(state: &State, directory: &str) -> bool {
    let source = CertificateSource::Acme(directory.to_owned());
    let routed = state.domains.values().filter(|domain| domain.unused_since.is_none());
    let mut others = routed.filter(|domain| domain.certificate().is_some_and(|it| it.source != source));
    others.any(|domain| verdict(domain, &source, clock::now()) == Verdict::AtRenewal)
}

/// Refuses a command for the first of its [`refusals`]. One that the log would reject gets its answer from there.
pub(super) fn check(state: &CallerState, caller: Caller, command: &Command) -> Result<(), Invalid> {
    let Ok((after, _)) = try_for(state, caller, command.clone(), clock::now()) else { return Ok(()) };
    refusals(state, caller, &after).into_iter().next().map_or(Ok(()), Err)
}

/// Why the secrets that a command gives to the caller's routes cannot be used. What a name had before is not checked, so
/// that an expired certificate stops no other change.
pub(super) fn refusals(state: &CallerState, caller: Caller, after: &State) -> Vec<Invalid> {
    let rights = after.rights(caller.actor.principal);
    let routes = after.routes().filter(|(service, route)| route.certificate.is_some() && rights.sees(*service));
    let hosts = BTreeSet::from_iter(routes.map(|(_, route)| &route.host));
    if hosts.is_empty() {
        return Vec::new();
    }
    let (old, new) = (state.whole().certificate_sources(), after.certificate_sources());
    let refusal = |host: &HostName| {
        let source = new.get(host).filter(|source| old.get(host) != Some(source))?;
        let CertificateSource::Secret(name, _) = source else { return None };
        let why = match pem::read(host, source.clone(), after.secret_of(source)) {
            Ok(certificate) if clock::now() < certificate.not_after => return None,
            Ok(_) => Flaw::Expired.to_string(),
            Err(why) => why,
        };
        Some(Invalid::because("cert", name, format!("this secret cannot be used for {host}: {why}")))
    };
    hosts.into_iter().filter_map(refusal).collect()
}

pub(super) async fn renew(
    manager: &Manager,
    caller: Caller,
    asked: pb::RenewCertificateRequest,
) -> Result<pb::RenewCertificateReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRenewCertificate, &asked)?;
    let (state, (host, _)) = (caller.read(manager).await?, split_address(&asked.name)?);
    let is_seen = state.routes().any(|(_, route)| route.host == host);
    let source = state.whole().certificate_sources().remove(&host).filter(|_| is_seen);
    let source = source.ok_or_else(|| find::unknown("route", host.as_str()))?;
    let present = state.whole().domains.get(&host).and_then(|domain| domain.certificate());
    let judged = judge(present, &Candidate { source: &source, validity: None, is_asked: asked.force }, clock::now());
    let why = match (&source, judged) {
        (CertificateSource::Secret(..), _) => {
            "its certificate is that of a secret: use 'shoal secret update'".to_owned()
        }
        (_, Verdict::Worse(flaw)) => format!("it has a valid certificate, but {flaw}; --force replaces it anyway"),
        (_, Verdict::Replace | Verdict::AtRenewal) => {
            write(manager, caller, request, RouteChange::Renew { host: host.clone(), source }.into()).await?;
            return Ok(pb::RenewCertificateReply { name: host.into() });
        }
    };
    Err(Invalid::because("name", host, why).into())
}
