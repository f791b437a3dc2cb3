//! A log outside of its container's directory, where it outlasts the container.

use futures::{StreamExt as _, TryStreamExt as _, future::ready, stream::BoxStream};
use std::{
    fs::{self, File},
    io::{self, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};
use tokio::sync::watch;

use super::{
    LogLine, file,
    reader::{self, LogOptions},
};
use crate::Error;

/// Puts the last `max_bytes` of a log into the empty directory `to`. Returns whether that is all of it. Whole files are
/// linked, so they take no further space.
pub(crate) fn keep(from: &Path, to: &Path, max_bytes: u64) -> io::Result<bool> {
    // A power cut during a rotation leaves one number unused.
    let numbers = (0..).take_while(|n| file(from, *n).exists() || file(from, n + 1).exists());
    let mut room = max_bytes;
    for (n, path) in numbers.map(|n| file(from, n)).filter(|path| path.exists()).enumerate() {
        let bytes = fs::metadata(&path)?.len();
        if bytes > room || fs::hard_link(&path, file(to, n)).is_err() {
            // Readers skip the line that this cuts.
            let mut source = File::open(&path)?;
            source.seek(SeekFrom::Start(bytes.saturating_sub(room)))?;
            io::copy(&mut source, &mut File::create_new(file(to, n))?)?;
        }
        let Some(left) = room.checked_sub(bytes) else { return Ok(false) };
        room = left;
    }
    Ok(true)
}

/// Reads what [`crate::Runtime::keep_log`] has put into `dir`.
pub fn read_kept_log(dir: PathBuf, options: LogOptions) -> BoxStream<'static, Result<LogLine, Error>> {
    // The first file may be cut, and the reader would take that for a rotation.
    let lines = reader::read(dir, options, watch::channel(true).1);
    lines.try_filter(|line| ready(!line.missed)).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{
        LogStream,
        writer::{Lines, Log},
    };

    #[tokio::test]
    async fn the_end_of_a_log_outlasts_its_directory() {
        for (max_bytes, is_whole) in [(1 << 20, true), (1500, false), (100, false)] {
            let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let (written, mut encoded) = (Vec::from_iter((0..100).map(|n| n.to_string())), Vec::new());
            Lines::new(LogStream::Stdout).push((written.join("\n") + "\n").as_bytes(), 1, &mut encoded);
            Log::open(from.path(), (1000, 9)).unwrap().append(&encoded);
            assert_eq!(keep(from.path(), to.path(), max_bytes).unwrap(), is_whole);
            drop(from);
            let read = read_kept_log(to.path().to_owned(), LogOptions::default());
            let read: Vec<String> = read.map(|line| line.unwrap().text).collect().await;
            assert!(!read.is_empty() && written.ends_with(&read) && (read == written) == is_whole, "{read:?}");
        }
    }
}
