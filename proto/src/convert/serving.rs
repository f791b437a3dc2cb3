//! What a host without a manager tells other hosts about its tasks.

use shoal_common::{
    Invalid, LogIndex, ServiceId, WorkloadId,
    assignment::backends::{Serving, ServingTask},
};

use crate::pb;

/// The most services in a report, and the most tasks.
const MAX: usize = 4096;

pub fn serving(report: pb::ReportServingRequest) -> Result<Serving, Invalid> {
    let longest = report.services.len().max(report.tasks.len() + report.unproven.len());
    if longest > MAX {
        return Err(Invalid::new("tasks", longest, format!("at most {MAX}")));
    }
    let mut all = Serving::from_iter(report.services.into_iter().map(|id| (ServiceId(id), Default::default())));
    let proven = report.tasks.into_iter().map(|task| (task, false));
    for (task, is_unproven) in proven.chain(report.unproven.into_iter().map(|task| (task, true))) {
        let port = |port: &u32| u16::try_from(*port).map_err(|_| Invalid::new("route_ports", port, "a port"));
        let route_ports = task.route_ports.iter().map(port).collect::<Result<_, _>>()?;
        let serving = ServingTask { version: LogIndex(task.spec_version), route_ports, is_unproven };
        all.entry(ServiceId(task.service)).or_default().insert(WorkloadId(task.id), serving);
    }
    Ok(all)
}

pub fn serving_report(serving: &Serving) -> pb::ReportServingRequest {
    let services = serving.keys().map(|id| id.0).collect();
    let mut report = pb::ReportServingRequest { services, is_whole: true, ..Default::default() };
    for (service, tasks) in serving {
        for (id, task) in tasks {
            let list = if task.is_unproven { &mut report.unproven } else { &mut report.tasks };
            list.push(pb::ServingTask {
                id: id.0,
                service: service.0,
                spec_version: task.version.0,
                route_ports: task.route_ports.iter().copied().map(u32::from).collect(),
            });
        }
    }
    report
}
