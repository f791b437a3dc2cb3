//! What all connections of a proxy share.

use std::{
    io,
    sync::{Arc, atomic::AtomicBool},
};
use tokio::sync::{Semaphore, watch};

use crate::{
    Limits, access::AccessLog, budget::Budget, certificates::Certificates, files::Files, passwords::Checker,
    spool::Spool, table::Table,
};

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) table: watch::Sender<Arc<Table>>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) tls: Arc<rustls::ServerConfig>,
    pub(crate) files: Files,
    pub(crate) passwords: Checker,
    pub(crate) log: AccessLog,
    pub(crate) spool: Option<Spool>,
    pub(crate) is_retiring: AtomicBool,
    /// The connections that may still be accepted.
    pub(crate) free: Arc<Semaphore>,
    pub(crate) budget: Arc<Budget>,
}

impl Shared {
    pub(crate) fn new(limits: Limits, log: AccessLog, spool: Option<Spool>) -> io::Result<Self> {
        let table = watch::Sender::default();
        let certificates = Arc::new(Certificates::new(table.subscribe()).map_err(io::Error::other)?);
        Ok(Self {
            table,
            tls: Arc::new(Arc::clone(&certificates).server().map_err(io::Error::other)?),
            certificates,
            files: Files::default(),
            passwords: Checker::start()?,
            log,
            spool,
            is_retiring: AtomicBool::new(false),
            free: Arc::new(Semaphore::new(limits.connections)),
            budget: Arc::new(Budget::new(limits)),
        })
    }

    pub(crate) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.borrow())
    }
}
