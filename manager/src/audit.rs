//! The audit on the disk of a manager. The state keeps only the newest records, so each manager copies them into a file:
//! one line of JSON each, in the order of the log.
//!
//! The file needs no sync. What a crash loses is still in the state, and is copied again.

use shoal_common::{LogIndex, user::Actor};
use shoal_rt::{Paced, clock};
use shoal_state::{Command, Proposal, Record, RequestId, State};
use std::{
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tonic::Status;

use crate::{Manager, refused};

/// The size at which the file is rotated, which replaces the earlier file. It holds about 80,000 records.
const FILE_BYTES: u64 = 16 << 20;
/// How much of the file's end is read to find the last record. This is more than the longest record.
const TAIL_BYTES: u64 = 64 << 10;
const PAUSE: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_secs(10);

/// Records a call that has no command.
pub(crate) async fn note(
    manager: &Manager,
    by: Actor,
    action: &str,
    target: String,
    refusal: Option<String>,
) -> Result<(), Status> {
    let cut = |text: String| text.chars().take(Record::TEXT_CHARS).collect();
    let command = Command::Note { action: action.to_owned(), target: cut(target), refusal: refusal.map(cut) };
    let proposal = Proposal { at: clock::now(), request: Some(RequestId(rand::random())), by: Some(by), command };
    manager.consensus.propose(proposal).await.map(drop).map_err(refused)
}

/// The audit files of one cluster. This host may also have files from a cluster that it managed earlier.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    present: PathBuf,
    earlier: PathBuf,
}

impl Files {
    pub(crate) fn of(dir: &Path, state: &State) -> Option<Self> {
        let cluster = &state.cluster.as_ref()?.settings.id;
        Some(Self { present: dir.join(format!("{cluster}.jsonl")), earlier: dir.join(format!("{cluster}.1.jsonl")) })
    }

    /// All records of this manager, each once, oldest first.
    pub(crate) fn read(&self, state: &State, mut take: impl FnMut(Record)) -> io::Result<()> {
        let mut last = LogIndex(0);
        let mut once = |record: Record| {
            if record.entry > last && record.entry <= state.applied {
                last = record.entry;
                take(record);
            }
        };
        // Open the current file first: if it is rotated meanwhile, it is opened twice rather than missed.
        let (present, earlier) = (open(&self.present)?, open(&self.earlier)?);
        for file in earlier.into_iter().chain(present) {
            for line in BufReader::new(file).split(b'\n') {
                // A crash may have truncated a line, which is skipped.
                serde_json::from_slice(&line?).into_iter().for_each(&mut once);
            }
        }
        state.audit.iter().for_each(|record| once(Record::clone(record)));
        Ok(())
    }

    /// Appends the records that the files lack.
    fn complete(&self, state: &State) -> io::Result<()> {
        let (present, earlier) = (tail(&self.present)?, tail(&self.earlier)?);
        let last_of = |tail: &[u8]| tail.rsplit(|b| *b == b'\n').find_map(|l| serde_json::from_slice::<Record>(l).ok());
        let last = last_of(&present).or_else(|| last_of(&earlier)).map(|record| record.entry);
        let mut lines = if present.last().is_some_and(|end| *end != b'\n') { vec![b'\n'] } else { Vec::new() };
        for record in state.audit.iter().filter(|record| Some(record.entry) > last) {
            serde_json::to_writer(&mut lines, record)?;
            lines.push(b'\n');
        }
        self.present.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = File::options().create(true).append(true).mode(0o600).open(&self.present)?;
        file.write_all(&lines)?;
        if file.metadata()?.len() > FILE_BYTES {
            fs::rename(&self.present, &self.earlier)?;
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

fn tail(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(mut file) = open(path)? {
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        file.read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// Keeps the files in `dir` up to date, for as long as the manager runs.
pub async fn run(manager: Manager, dir: PathBuf) {
    let (mut states, mut copied) = (Paced::new(manager.consensus.state(), PAUSE), None);
    loop {
        let state: Arc<State> = states.borrow_and_update().clone();
        let newest = state.audit.back().map(|record| record.entry);
        if let Some(files) = Files::of(&dir, &state).filter(|_| newest != copied) {
            let done = tokio::task::spawn_blocking(move || files.complete(&state)).await;
            if let Err(error) = done.map_err(io::Error::other).flatten() {
                tracing::warn!(%error, dir = %dir.display(), "cannot write the audit log");
                tokio::time::sleep(RETRY).await;
                continue;
            }
            copied = newest;
        } else {
            // Holding on to a state would keep its old rows in memory.
            drop(state);
        }
        if states.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::Timestamp;

    fn with(numbers: std::ops::RangeInclusive<u64>) -> State {
        let mut state = State::default();
        state.applied = LogIndex(*numbers.end());
        for number in numbers {
            let [user, from, action, target] = ["ana", "m1", "Exec", "a\nb"].map(str::to_owned);
            let record =
                Record { number, entry: LogIndex(number), at: Timestamp(1), user, from, action, target, refusal: None };
            state.audit.push_back(Arc::new(record));
        }
        state
    }

    #[test]
    fn each_record_is_read_once_after_a_cut_line_and_a_new_file() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files { present: dir.path().join("now"), earlier: dir.path().join("before") };
        files.complete(&with(1..=3)).unwrap();
        let file = File::options().write(true).open(&files.present).unwrap();
        file.set_len(file.metadata().unwrap().len() - 10).unwrap();
        files.complete(&with(2..=5)).unwrap();
        fs::rename(&files.present, &files.earlier).unwrap();
        files.complete(&with(4..=7)).unwrap();
        assert_eq!(fs::read_to_string(&files.present).unwrap().lines().count(), 2);
        let mut numbers = Vec::new();
        files.read(&with(7..=9), |record| numbers.push(record.number)).unwrap();
        assert_eq!(numbers, Vec::from_iter(1..=9));
    }
}
