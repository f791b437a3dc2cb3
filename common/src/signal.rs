//! The names that the kernel gives to signals.

/// signal(7), without those for threads and real time.
const SIGNALS: &[&str] = &[
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE", "ALRM", "TERM",
    "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO",
    "PWR", "SYS",
];

/// Whether this is a signal, such as `SIGQUIT`, `quit` or `3`.
pub(crate) fn is_signal(text: &str) -> bool {
    let upper = text.to_ascii_uppercase();
    let by_number = text.parse().is_ok_and(|n: usize| (1..=SIGNALS.len()).contains(&n));
    by_number || SIGNALS.contains(&upper.strip_prefix("SIG").unwrap_or(&upper))
}
