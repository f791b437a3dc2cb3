//! The policies for updates and rollbacks.

use shoal_common::service::UpdatePolicy;
use shoal_proto::pb;

use super::field::{millis, set};
use crate::args::rolling::Rolling;

pub(super) fn settle(spec: &mut pb::ServiceSpec, r: &Rolling) {
    let update = spec.update.get_or_insert_with(|| UpdatePolicy::default().into());
    set(&mut update.parallelism, r.update_parallelism);
    set(&mut update.delay_ms, r.update_delay.map(millis));
    set(&mut update.order, r.update_order.map(|order| order.to_string()));
    set(&mut update.monitor_ms, r.update_monitor.map(|time| Some(millis(time))));
    set(&mut update.failure_action, r.update_failure_action.map(|action| action.to_string()));
    set(&mut update.max_failure_ratio, r.update_max_failure_ratio.map(|ratio| ratio.to_string()));
    set(&mut update.timeout_ms, r.update_timeout.map(|time| Some(millis(time))));

    let rollback = spec.rollback.get_or_insert_with(|| UpdatePolicy::default().into());
    set(&mut rollback.parallelism, r.rollback_parallelism);
    set(&mut rollback.delay_ms, r.rollback_delay.map(millis));
    set(&mut rollback.order, r.rollback_order.map(|order| order.to_string()));
    set(&mut rollback.monitor_ms, r.rollback_monitor.map(|time| Some(millis(time))));
    set(&mut rollback.failure_action, r.rollback_failure_action.map(|action| action.to_string()));
    set(&mut rollback.max_failure_ratio, r.rollback_max_failure_ratio.map(|ratio| ratio.to_string()));
    set(&mut rollback.timeout_ms, r.rollback_timeout.map(|time| Some(millis(time))));
}
