//! Limits on what users may ask a cluster to run. The managers' API enforces them. The state machine (`apply`) does
//! not, so an existing Raft log that exceeds them still loads.

/// How many tasks all services together may have. The leader needs about 5 kB for each pending task.
pub fn tasks_max(hosts: usize) -> usize {
    (100 * hosts).max(200_000)
}

/// How many tasks the scheduler gives to one host. Each has a network namespace, a cgroup and a supervisor.
pub const TASKS_PER_HOST_MAX: u32 = 2_000;

/// The limit for the size of a service's spec multiplied by its tasks, because each container has its own copy of the
/// environment.
pub const SERVICE_MAX_BYTES: usize = 256 << 20;

/// The limit for one argument, or for one variable as `NAME=VALUE`. With a longer one, execve(2) fails
/// (`MAX_ARG_STRLEN`).
pub const ARGUMENT_MAX_BYTES: usize = (128 << 10) - 1;

/// The limit for one entry of the managers' log, such as a whole stack with its secrets and configs.
pub const CHANGE_MAX_BYTES: usize = 1 << 20;
