//! `shoal closing-ports`: lists the ports that release 0.4 publishes on this host, and that the host's input rules will close
//! under this one. The installer runs it before it changes anything.

use shoal_plan::firewall::{closed_ports, judges_clients, translated_ports};

pub const VERB: &str = "closing-ports";

/// One line for each range of ports. It needs root, and a tokio runtime.
pub fn lines() -> Result<Vec<String>, shoal_kernel::Error> {
    let shoal_kernel::Survey { tables, own, inlets } = shoal_kernel::survey()?;
    let closed = closed_ports(&tables, translated_ports(&own), &inlets, judges_clients(&tables));
    Ok(closed.iter().map(ToString::to_string).collect())
}
