//! The column `PORTS`.

/// One entry of the column, which stands for the ports from `first` to `first + more`.
struct Run<'t> {
    address: &'t str,
    first: u16,
    target: u16,
    protocol: &'t str,
    more: u16,
}

/// Folds consecutive ports in a list such as `*:80->80/tcp, *:81->81/tcp` into `*:80-81->80-81/tcp`, as Docker does.
/// Otherwise one container with a range of ports would make every line of the table thousands of characters wide.
pub(crate) fn folded(list: &str) -> String {
    let Some(ports) = list.split(", ").map(parsed).collect::<Option<Vec<_>>>() else { return list.to_owned() };
    let mut runs: Vec<Run> = Vec::new();
    for port in ports {
        let last = runs.iter_mut().rfind(|run| (run.address, run.protocol) == (port.address, port.protocol));
        let next = |run: &Run| [run.first, run.target].map(|first| u32::from(first) + u32::from(run.more) + 1);
        match last.filter(|run| next(run) == [port.first, port.target].map(u32::from)) {
            Some(run) => run.more += 1,
            None => runs.push(port),
        }
    }
    let shown = runs.iter().map(|Run { address, first, target, protocol, more }| {
        let range = |first: &u16| if *more == 0 { first.to_string() } else { format!("{first}-{}", first + more) };
        format!("{address}:{}->{}/{protocol}", range(first), range(target))
    });
    shown.collect::<Vec<_>>().join(", ")
}

fn parsed(entry: &str) -> Option<Run<'_>> {
    let (host, inside) = entry.split_once("->")?;
    let ((address, first), (target, protocol)) = (host.rsplit_once(':')?, inside.split_once('/')?);
    Some(Run { address, first: first.parse().ok()?, target: target.parse().ok()?, protocol, more: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_that_follow_each_other_on_both_sides_are_folded() {
        for (list, expected) in [
            ("", ""),
            ("*:80->80/tcp, *:81->81/udp, *:82->90/udp", "*:80->80/tcp, *:81->81/udp, *:82->90/udp"),
            (
                "0.0.0.0:8->1/udp, [::]:8->1/udp, 0.0.0.0:9->2/udp, [::]:9->2/udp",
                "0.0.0.0:8-9->1-2/udp, [::]:8-9->1-2/udp",
            ),
            ("*:65534->1/tcp, *:65535->2/tcp, *:0->3/tcp", "*:65534-65535->1-2/tcp, *:0->3/tcp"),
        ] {
            assert_eq!(folded(list), expected);
        }
    }
}
