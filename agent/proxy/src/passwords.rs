//! Checks the passwords of routes (RFC 7617).
//!
//! A hash is slow on purpose. So one thread computes all of them, files and clients take turns there, and a password that was right is
//! remembered. Wrong guesses therefore delay neither other routes nor users who have logged in.

use data_encoding::BASE64;
use hyper::{HeaderMap, StatusCode, header::AUTHORIZATION};
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use shoal_common::route::passwords::{self, Hash, Scheme};
use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    io,
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};
use tokio::{
    sync::{self, OwnedMutexGuard, oneshot},
    time::timeout,
};

use crate::{budget::Holder, refusal::Refusal};

/// Clients are spread over this many queues, each of which has one check at the thread at a time.
const QUEUES: usize = 256;
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time of SHA-crypt grows with the square of a password's length.
const PASSWORD_MAX_BYTES: usize = 256;

const UNKNOWN: Refusal = Refusal(StatusCode::UNAUTHORIZED, "This route needs a user name and a password.\n");
const WRONG: Refusal = Refusal(StatusCode::UNAUTHORIZED, "The user name or the password is wrong.\n");
const BUSY: Refusal = Refusal(StatusCode::TOO_MANY_REQUESTS, "Too many passwords are waiting to be checked.\n");

/// One password file.
pub(crate) struct Users {
    hashes: BTreeMap<String, Hash>,
    /// A digest of each user's last right password.
    known: Mutex<BTreeMap<String, Vec<u8>>>,
    queue: Arc<sync::Mutex<()>>,
}

impl Users {
    pub(crate) fn read(file: &[u8]) -> Result<Self, String> {
        Ok(Self { hashes: passwords::read(file)?, known: Mutex::default(), queue: Arc::default() })
    }

    pub(crate) fn has(&self, user: &str) -> bool {
        self.hashes.contains_key(user)
    }

    /// Whether this proxy has accepted that password from the user. It computes no slow hash.
    pub(crate) fn remembers(&self, user: &str, password: &[u8]) -> bool {
        self.hashes.get(user).is_some_and(|hash| self.known.lock().get(user) == Some(&digest(hash, password)))
    }
}

impl std::fmt::Debug for Users {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} users", self.hashes.len())
    }
}

/// The turns of a client and of a file.
type Turn = [OwnedMutexGuard<()>; 2];

struct Job {
    hash: Hash,
    password: Vec<u8>,
    answer: oneshot::Sender<(bool, Turn)>,
    /// The job holds it, so that a client that cancels its requests cannot queue more.
    turn: Turn,
}

#[derive(Debug)]
pub(crate) struct Checker {
    jobs: mpsc::Sender<Job>,
    queues: Vec<Arc<sync::Mutex<()>>>,
    hasher: RandomState,
}

impl Checker {
    pub(crate) fn start() -> io::Result<Self> {
        #[allow(clippy::disallowed_methods, reason = "each job holds one of the QUEUES")]
        let (jobs, waiting) = mpsc::channel();
        thread::Builder::new().name("passwords".to_owned()).spawn(move || waiting.into_iter().for_each(run))?;
        Ok(Self { jobs, queues: (0..QUEUES).map(|_| Arc::default()).collect(), hasher: RandomState::new() })
    }

    pub(crate) async fn check(&self, users: &Users, headers: &HeaderMap, client: Holder) -> Result<(), Refusal> {
        let (user, password) = credentials(headers).ok_or(UNKNOWN)?;
        // An unknown user takes as long as a known one.
        let own = users.hashes.get(&user);
        let hash = own.or(users.hashes.values().next()).ok_or(WRONG)?;
        let digest = digest(hash, &password);
        let is_known = || users.known.lock().get(&user) == Some(&digest);
        let checked = async {
            let of_client = Arc::clone(&self.queues[self.hasher.hash_one(client) as usize % QUEUES]).lock_owned().await;
            let turn = [of_client, Arc::clone(&users.queue).lock_owned().await];
            // A browser sends several requests at once.
            if is_known() {
                return Ok(());
            }
            let (answer, answered) = oneshot::channel();
            self.jobs.send(Job { hash: hash.clone(), password, answer, turn }).map_err(|_| BUSY)?;
            let (is_right, _turn) = answered.await.map_err(|_| BUSY)?;
            if !is_right || own.is_none() {
                return Err(WRONG);
            }
            users.known.lock().insert(user.clone(), digest.clone());
            Ok(())
        };
        if is_known() { Ok(()) } else { timeout(WAIT_TIMEOUT, checked).await.unwrap_or(Err(BUSY)) }
    }
}

fn digest(hash: &Hash, password: &[u8]) -> Vec<u8> {
    let mut digest = Context::new(&SHA256);
    [hash.text.as_bytes(), password].into_iter().for_each(|part| digest.update(part));
    digest.finish().as_ref().to_vec()
}

/// After a wrong password the thread rests for as long as that took, so guesses get half a core at most.
fn run(Job { hash, password, answer, turn }: Job) {
    if answer.is_closed() {
        return;
    }
    let begun = Instant::now();
    // One route's odd hash must not end the thread that all routes need.
    let is_right = std::panic::catch_unwind(|| is_right(&hash, &password)).unwrap_or(false);
    let took = begun.elapsed();
    let _ = answer.send((is_right, turn));
    if !is_right {
        thread::sleep(took);
    }
}

fn is_right(Hash { scheme, text }: &Hash, password: &[u8]) -> bool {
    use crypt3_rs::crypt::{apr1, sha256, sha512};
    match scheme {
        Scheme::Bcrypt => bcrypt::verify(password, text).unwrap_or(false),
        Scheme::Apr1 => apr1::verify(password, text),
        Scheme::Sha256 => sha256::verify(password, text),
        Scheme::Sha512 => sha512::verify(password, text),
    }
}

pub(crate) fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let both = BASE64.decode(encoded.trim().as_bytes()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (user, password) = both.split_at(both.iter().position(|b| *b == b':')?);
    let password = Some(&password[1..]).filter(|it| it.len() <= PASSWORD_MAX_BYTES)?;
    Some((String::from_utf8(user.to_vec()).ok()?, password.to_vec()))
}
