//! The record of one request, from its head to the end of its answer. It is counted and logged when it is dropped.

use hyper::{Method, StatusCode, Uri, header::HeaderValue};
use shoal_common::route::{Guard, Options};
use std::{borrow::Cow, net::IpAddr, sync::Arc, time::Instant};

use crate::{
    access::Line,
    activity::now_ms,
    budget::{Account, Charge},
    meter::Meter,
    shared::Shared,
    task::{Lease, Task},
};

/// The status in the log for a client that has left before the answer, as in nginx.
const CLIENT_LEFT: u16 = 499;

/// What the requests of one connection share.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    pub(crate) account: Arc<Account>,
    /// The other end of the connection, or the source that the PROXY protocol has named.
    pub(crate) peer: IpAddr,
    /// `peer`, as text.
    pub(crate) address: HeaderValue,
    /// Whether `peer` passes on the bytes of a client that it has not named. Nobody vouches for the headers then.
    pub(crate) is_anonymous: bool,
    pub(crate) worker: usize,
    pub(crate) is_tls: bool,
}

#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) client: Arc<Client>,
    begun: Instant,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    /// `None` if a trusted sender has not made it clear.
    pub(crate) visitor: Option<IpAddr>,
    /// Whether the visitor has used HTTPS, here or at a trusted sender.
    pub(crate) is_https: bool,
    /// `None` until the request has a route.
    pub(crate) meter: Option<Arc<Meter>>,
    /// `None` if the route has none.
    pub(crate) options: Option<Arc<Options>>,
    /// The guards that the request has met.
    pub(crate) guards: Vec<Arc<Guard>>,
    pub(crate) lease: Option<Lease>,
    /// The task of a lease that was handed over.
    answered_by: Option<Arc<Task>>,
    pub(crate) charge: Option<Charge>,
    pub(crate) status: Option<StatusCode>,
    pub(crate) bytes: u64,
    pub(crate) is_complete: bool,
    pub(crate) error: Option<Cow<'static, str>>,
}

impl Exchange {
    pub(crate) fn begin(client: Arc<Client>, method: Method, uri: Uri, now: u64) -> Box<Self> {
        client.account.activity.begin_request(now);
        Box::new(Self {
            begun: Instant::now(),
            method,
            uri,
            visitor: Some(client.peer),
            is_https: client.is_tls,
            meter: None,
            options: None,
            guards: Vec::new(),
            lease: None,
            answered_by: None,
            charge: None,
            status: None,
            bytes: 0,
            is_complete: false,
            error: None,
            client,
        })
    }

    pub(crate) fn task(&self) -> Option<&Arc<Task>> {
        self.lease.as_ref().map(|lease| &lease.task).or(self.answered_by.as_ref())
    }

    pub(crate) fn hand_over_lease(&mut self) -> Option<Lease> {
        self.answered_by = self.task().cloned();
        self.lease.take()
    }

    fn why_failed(&self) -> &str {
        let account = &self.client.account;
        match self.error.as_deref() {
            Some(error) => error.trim_end(),
            None if self.is_complete => "",
            None if account.evicted.is_cancelled() => {
                "The proxy lacked memory, and has closed the connection that held most."
            }
            None if account.activity.is_overdue(now_ms()) => "Nothing has passed on the connection for too long.",
            None => "The client has left.",
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.client.account.activity.end_request();
        self.lease.iter_mut().for_each(|lease| lease.is_reusable = self.is_complete && self.error.is_none());
        let Some(meter) = &self.meter else { return };
        let (status, took) =
            (self.status.or(StatusCode::from_u16(CLIENT_LEFT).ok()).unwrap_or_default(), self.begun.elapsed());
        meter.count(status, took);
        let visitor = self.visitor.filter(|ip| *ip != self.client.peer).map(|ip| ip.to_string());
        self.client.shared.log.write(&Line {
            time_ms: shoal_rt::clock::now().0,
            client: visitor.as_deref().unwrap_or_else(|| self.client.address.to_str().unwrap_or_default()),
            method: self.method.as_str(),
            route: &meter.route,
            path: self.uri.path(),
            status: status.as_u16(),
            bytes: self.bytes,
            micros: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            service: &meter.service,
            task: self.task().map_or("", |task| &task.name),
            error: self.why_failed(),
        });
    }
}
