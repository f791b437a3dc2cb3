//! A pseudo-terminal with a program on it: the test types, reads the screen and checks the terminal's settings.

use parking_lot::Mutex;
use std::{
    ffi::OsString,
    fs::File,
    io::{Read as _, Write as _},
    os::fd::OwnedFd,
    process::{Child, Command, ExitStatus},
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use rustix::{
    process::{Pid, Signal, kill_process},
    pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt},
    termios::{ControlModes, InputModes, LocalModes, OutputModes, Winsize, tcgetattr, tcsetwinsize},
};

use crate::eventually;

/// How long to wait for an answer, also on a busy machine.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// A program in its own session, on its own terminal.
#[derive(Debug)]
pub struct Terminal {
    master: File,
    /// Kept open, so that the terminal's settings can be read after the program has ended.
    slave: Option<OwnedFd>,
    child: Child,
    reader: JoinHandle<()>,
    shown: Arc<Mutex<Vec<u8>>>,
    /// How many bytes of `shown` have been checked.
    seen: usize,
    at_first: Mode,
}

/// A terminal's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mode {
    input: InputModes,
    output: OutputModes,
    control: ControlModes,
    local: LocalModes,
}

impl Mode {
    /// True if every key reaches the program unchanged.
    pub fn is_raw(&self) -> bool {
        !self.local.intersects(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG)
            && !self.input.contains(InputModes::ICRNL)
    }
}

impl Terminal {
    /// Starts the program on a terminal of this size.
    pub(crate) fn run(command: &[OsString], rows: u16, columns: u16) -> anyhow::Result<Self> {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        unlockpt(&master)?;
        let slave = ioctl_tiocgptpeer(&master, OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        tcsetwinsize(&master, window(rows, columns))?;
        let at_first = mode(&master)?;
        // setsid makes this terminal the controlling terminal of a new session.
        let child = Command::new("setsid")
            .arg("--ctty")
            .args(command)
            .stdin(slave.try_clone()?)
            .stdout(slave.try_clone()?)
            .stderr(slave.try_clone()?)
            .spawn()
            .with_context(|| format!("run {command:?} at a terminal"))?;
        let (shown, mut reader) = (Arc::new(Mutex::new(Vec::new())), File::from(master.try_clone()?));
        let screen = Arc::clone(&shown);
        let reader = thread::spawn(move || {
            let mut piece = [0; 4096];
            // Reading fails once nobody has the terminal open.
            while let Ok(length @ 1..) = reader.read(&mut piece) {
                screen.lock().extend_from_slice(&piece[..length]);
            }
        });
        Ok(Self { master: File::from(master), slave: Some(slave), child, reader, shown, seen: 0, at_first })
    }

    pub fn type_in(&mut self, keys: &str) -> anyhow::Result<()> {
        Ok(self.master.write_all(keys.as_bytes())?)
    }

    /// Waits until this text appears, after all text that earlier calls waited for.
    pub fn until(&mut self, text: &str) -> anyhow::Result<()> {
        let found = eventually(&format!("{text:?} is shown"), ANSWER_TIMEOUT, || {
            let shown = self.shown.lock();
            let new = &shown[self.seen..];
            let at = new.windows(text.len()).position(|part| part == text.as_bytes());
            at.map(|at| at + text.len()).with_context(|| format!("shown: {}", String::from_utf8_lossy(new)))
        })?;
        self.seen += found;
        Ok(())
    }

    /// Everything that the program has shown.
    pub fn shown(&self) -> String {
        String::from_utf8_lossy(&self.shown.lock()).into_owned()
    }

    /// Types a shell command, and waits for this answer.
    pub fn ask(&mut self, line: &str, answer: &str) -> anyhow::Result<()> {
        self.type_in(&format!("{line}\n"))?;
        self.until(answer)
    }

    /// Changes the terminal's size, as if the user had resized the window.
    pub fn resize(&self, rows: u16, columns: u16) -> anyhow::Result<()> {
        Ok(tcsetwinsize(&self.master, window(rows, columns))?)
    }

    pub fn mode(&self) -> anyhow::Result<Mode> {
        mode(&self.master)
    }

    /// Waits until the program has put the terminal into raw mode.
    pub fn until_raw(&self) -> anyhow::Result<()> {
        eventually("the terminal is raw", ANSWER_TIMEOUT, || {
            let mode = self.mode()?;
            ensure!(mode.is_raw(), "{mode:?}");
            Ok(())
        })
    }

    /// Sends SIGTERM to the program.
    pub fn terminate(&self) -> anyhow::Result<()> {
        let pid = Pid::from_raw(self.child.id().cast_signed()).context("a process")?;
        Ok(kill_process(pid, Signal::TERM)?)
    }

    /// Waits for the program to end, and checks that the terminal's settings are restored. Returns the exit code and
    /// everything that was shown.
    pub fn end(mut self) -> anyhow::Result<(Option<i32>, String)> {
        let child = &mut self.child;
        let ended: anyhow::Result<ExitStatus> =
            eventually("it ends", ANSWER_TIMEOUT, || child.try_wait()?.context("it runs"));
        let status = ended.with_context(|| format!("shown: {}", self.shown()))?;
        let mode = self.mode()?;
        drop(self.slave.take());
        eventually("the terminal is closed", ANSWER_TIMEOUT, || {
            ensure!(self.reader.is_finished(), "somebody still has the terminal open");
            Ok(())
        })?;
        let shown = self.shown();
        ensure!(mode == self.at_first, "the terminal was left as {mode:?}, shown: {shown}");
        Ok((status.code(), shown))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The program has already ended, unless the test failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn window(rows: u16, columns: u16) -> Winsize {
    Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }
}

fn mode(of: &impl std::os::fd::AsFd) -> anyhow::Result<Mode> {
    let set = tcgetattr(of)?;
    Ok(Mode { input: set.input_modes, output: set.output_modes, control: set.control_modes, local: set.local_modes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_has_a_size_and_takes_input() {
        let words = ["sh", "-c", "stty size; read line; echo got-$line; stty raw -echo; exit 3"].map(OsString::from);
        let mut terminal = Terminal::run(&words, 31, 101).unwrap();
        terminal.until("31 101").unwrap();
        assert!(!terminal.mode().unwrap().is_raw());
        terminal.ask("it", "got-it").unwrap();
        let left = terminal.end().unwrap_err().to_string();
        assert!(left.contains("was left as"), "{left}");
    }
}
