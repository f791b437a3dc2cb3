//! How much users may ask a cluster to run. The managers' API refuses more, and `apply` does not: a log that holds more
//! still opens.

/// The tasks of all services together. A leader needs about 5 kB for each that waits for a host.
pub fn tasks_max(hosts: usize) -> usize {
    (100 * hosts).max(200_000)
}

/// The tasks that the scheduler gives to one host. Each has a network namespace, a cgroup and a supervisor.
pub const TASKS_PER_HOST_MAX: u32 = 2_000;

/// The spec of a service, times its tasks. Each container has its own copy of the environment.
pub const SERVICE_MAX_BYTES: usize = 256 << 20;

/// One argument, or one variable as `NAME=VALUE`. With a longer one, execve(2) fails (`MAX_ARG_STRLEN`).
pub const ARGUMENT_MAX_BYTES: usize = (128 << 10) - 1;

/// One entry of the managers' log, such as a whole stack with its secrets and configs.
pub const CHANGE_MAX_BYTES: usize = 1 << 20;
