//! Reads and writes archives in chunks: from a file or stdin, and to a file or stdout.

use futures::{Stream, StreamExt as _, TryStreamExt as _, stream::BoxStream};
use shoal_rt::chunks;
use std::{
    io::{self, Write},
    path::Path,
    pin::pin,
};

use crate::{
    failure::{Exit, Failure},
    interrupt::Hold,
    out,
};

pub(super) type Chunks = BoxStream<'static, Result<Vec<u8>, Failure>>;

/// Opens an archive. The path `-` means stdin.
pub(super) async fn read(path: &Path) -> Result<Chunks, Failure> {
    let name = path.display().to_string();
    let unreadable = move |e: io::Error| Failure::usage(format!("cannot read {name}: {e}"));
    let chunks = match path == Path::new("-") {
        true => chunks::from_reader(tokio::io::stdin()).boxed(),
        false => chunks::from_reader(tokio::fs::File::open(path).await.map_err(&unreadable)?).boxed(),
    };
    Ok(chunks.map_ok(Vec::from).map_err(unreadable).boxed())
}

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
        // An existing archive is replaced only when the new one is complete. Only the owner can read the new file.
        Some(path) => {
            let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
            // A signal during the sync would leave the temporary file.
            let mut hold = Hold::new()?;
            let mut file = tempfile::NamedTempFile::new_in(dir).map_err(cannot)?;
            hold.unless_interrupted(write(&mut file)).await?;
            file.as_file().sync_all().map_err(cannot)?;
            file.persist(path).map(drop).map_err(|e| cannot(e.error))
        }
    }
}
