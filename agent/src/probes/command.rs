//! Runs a command in a container, such as its health check.

use futures::StreamExt as _;
use shoal_common::chain;
use shoal_runtime::{ExecConfig, Runtime};
use std::time::Duration;
use tokio::time::Instant;

/// How much of a probe's output is kept, as in Docker.
const OUTPUT_BYTES: usize = 4096;
/// How long after its timeout a probe may take to be killed. Then it counts as failed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The exit code of a probe that was killed at its timeout. Another may be late only because its children kept the output open.
const KILLED: i32 = 128 + nix::libc::SIGKILL;

/// Runs a command in a container. The error has its exit code, and the beginning of its output.
pub(crate) async fn run_command(
    runtime: &Runtime,
    container: &str,
    args: Vec<String>,
    limit: Duration,
) -> Result<(), String> {
    let begun = Instant::now();
    let config = ExecConfig { args, time_limit: Some(limit), ..ExecConfig::default() };
    let too_long = || format!("it took longer than {}", shoal_common::text::duration(limit));
    let run = async {
        let mut session = runtime.exec(container, config).await.map_err(|e| chain(&e))?;
        let mut output = Vec::new();
        while let Some((_, piece)) = session.output.next().await {
            let free_bytes = OUTPUT_BYTES.saturating_sub(output.len());
            output.extend_from_slice(&piece[..piece.len().min(free_bytes)]);
        }
        let code = session.exit.await.map_err(|e| chain(&e))?;
        Ok::<_, String>((code, String::from_utf8_lossy(&output).trim().to_owned()))
    };
    match tokio::time::timeout(limit + KILL_TIMEOUT, run).await {
        Ok(Ok((0, _))) => Ok(()),
        Ok(Ok((KILLED, _))) if begun.elapsed() >= limit => Err(too_long()),
        Ok(Ok((code, said))) if said.is_empty() => Err(format!("exit code {code}")),
        Ok(Ok((code, said))) => Err(format!("exit code {code}: {said}")),
        Ok(Err(why)) => Err(why),
        Err(_) => Err(too_long()),
    }
}
