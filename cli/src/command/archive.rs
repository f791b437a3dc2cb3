//! Writes an archive that a host sends to a file, or to stdout.

use futures::{Stream, TryStreamExt as _};
use std::{
    io::{self, Write},
    path::Path,
    pin::pin,
};

use super::interrupt::unless_interrupted;
use crate::{
    failure::{Exit, Failure},
    out,
};

pub(super) async fn write<S>(
    path: Option<&Path>,
    chunks: impl Future<Output = Result<S, Failure>>,
) -> Result<(), Failure>
where
    S: Stream<Item = Result<Vec<u8>, Failure>>,
{
    let path = path.filter(|path| *path != Path::new("-"));
    if path.is_none() && out::is_a_terminal() {
        return Err(Failure::usage(
            "refusing to write an archive to a terminal: give --output FILE, or redirect the output",
        ));
    }
    let cannot = |e: io::Error| {
        Failure::new(Exit::General, format!("cannot write {}: {e}", path.unwrap_or(Path::new("the archive")).display()))
    };
    let mut chunks = pin!(chunks.await?);
    let mut write = async |to: &mut dyn Write| -> Result<(), Failure> {
        while let Some(data) = chunks.try_next().await? {
            to.write_all(&data).map_err(cannot)?;
        }
        to.flush().map_err(cannot)
    };
    match path {
        None => write(&mut io::stdout()).await,
        Some(device) if device.metadata().is_ok_and(|there| !there.is_file()) => {
            write(&mut std::fs::File::create(device).map_err(cannot)?).await
        }
        // An earlier archive stays until the new one is whole. Only the owner can read it.
        Some(path) => {
            let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
            let mut file = tempfile::NamedTempFile::new_in(dir).map_err(cannot)?;
            unless_interrupted(write(&mut file)).await?;
            file.as_file().sync_all().map_err(cannot)?;
            file.persist(path).map(drop).map_err(|e| cannot(e.error))
        }
    }
}
