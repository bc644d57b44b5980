//! Persists member addresses (option `remember`), so that a restarted node finds its cluster without seeds.
//!
//! ```text
//! first record   "members", the format (1 byte), the label of the cluster
//! each other     the address of one member, as text
//! ```
//!
//! A thread replaces the file atomically when the members change. An unreadable file is renamed and kept. No fault of
//! the file stops the node. The application's [`PeerStore`] can take the file's place.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Instant as Clock;

use crate::context::Context;
use crate::delivery::finders::PeerStore;
use bruit_os::anchor::Anchor;
use bruit_os::lock::{Condvar, Mutex};
use bruit_os::{clock, durable, private, spawn};
use bruit_proto::config::{Config, REMEMBERED};
use bruit_proto::storage::record_file::{self, Damage};
use bruit_proto::time::Duration;
use bruit_proto::view::{MemberState, View};

/// The version of the format. docs/reference/abi.md names the commit that introduced each one.
const FORMAT: u8 = 1;

const TITLE: &[u8] = b"members";

/// The maximum number of addresses: enough that some are live after a long outage, and few enough that a cluster that
/// restarts at once does not flood itself. Not derived.
const ADDRESSES_MAX: usize = 64;

/// How often the thread checks for changes. A node that crashes sooner keeps the previous file. Not derived.
const EVERY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Remembered(Arc<Inner>);

#[derive(Default)]
struct Inner {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The addresses that were last read or written.
    members: Vec<SocketAddr>,
    /// The file holds exactly `members`.
    is_intact: bool,
    /// A fault of the file that has not been reported yet.
    problem: Option<String>,
    has_thread: bool,
    /// The node has ended, and these are the last addresses.
    last: Option<Vec<SocketAddr>>,
}

enum Storage {
    File(MembersFile),
    Application(Arc<dyn PeerStore>),
}

struct MembersFile {
    path: Anchor,
    cluster: String,
}

impl Remembered {
    /// Reads the file before the node starts, and adds its members to the seeds.
    pub fn recall(&self, node: &impl Context, config: &Mutex<Arc<Config>>) {
        let loaded = Storage::of(node).map(|storage| storage.load(node));
        let mut config = config.lock();
        if config.seeds.iter().any(|seed| seed == REMEMBERED) {
            Arc::make_mut(&mut config).seeds.retain(|seed| seed != REMEMBERED);
        }
        let Some((members, problem)) = loaded else { return };
        if !members.is_empty() {
            Arc::make_mut(&mut config).seeds.push(REMEMBERED.into());
        }
        drop(config);
        let mut state = self.0.state.lock();
        (state.is_intact, state.members) = (problem.is_none(), members);
        // An earlier start may have failed.
        state.problem = problem.or(state.problem.take());
    }

    /// Starts the thread that keeps the file up to date.
    pub fn start(&self, node: &Arc<impl Context>) {
        let Some(storage) = Storage::of(&**node) else { return };
        let (inner, weak) = (self.0.clone(), Arc::downgrade(node));
        let mut state = self.0.state.lock();
        let mut problem = state.problem.take();
        if state.last.is_none() {
            match spawn::spawn("bruit-members", move || inner.run(storage, &weak)) {
                Ok(_) => state.has_thread = true,
                Err(e) => problem = Some(format!("cannot start the thread that remembers members: {e}")),
            }
        }
        drop(state);
        problem.into_iter().for_each(|problem| node.warn(problem));
    }

    pub fn members(&self) -> Vec<SocketAddr> {
        self.0.state.lock().members.clone()
    }

    /// Makes the thread write the final addresses and exit.
    pub fn end(&self, last: Option<&View>) {
        let mut state = self.0.state.lock();
        state.last.get_or_insert_with(|| last.map_or_else(Vec::new, choose));
        self.0.changed.notify_all();
    }

    /// Waits for the thread. Returns whether it ended before the deadline.
    pub fn join(&self, deadline: Option<Clock>) -> bool {
        self.0.changed.wait_for(&mut self.0.state.lock(), deadline, |state| !state.has_thread)
    }
}

impl Inner {
    fn run(&self, storage: Storage, node: &Weak<impl Context>) {
        let (mut seen, mut has_failed) = (0, false);
        loop {
            let last = {
                let mut state = self.state.lock();
                if state.last.is_none() {
                    self.changed.wait_until(&mut state, Clock::now() + EVERY);
                }
                state.last.clone()
            };
            let (is_over, node) = (last.is_some(), node.upgrade());
            let now = last.or_else(|| {
                let node = node.as_ref()?;
                let version = node.view_version();
                let has_changed = std::mem::replace(&mut seen, version) != version;
                if has_changed || has_failed {
                    node.with_engine(|engine| choose(&engine.view(clock::now())))
                } else {
                    None
                }
            });
            // A node that is alone keeps what it knew before.
            if let Some(now) = now.filter(|now| !now.is_empty()) {
                let is_new = {
                    let state = self.state.lock();
                    !state.is_intact || state.members != now
                };
                let failure = if is_new { storage.save(node.as_deref(), &now).err() } else { None };
                if let (Some(e), false, Some(node)) = (&failure, has_failed, &node) {
                    node.warn(format!("{e}; the node will retry"));
                }
                has_failed = failure.is_some();
                let mut state = self.state.lock();
                (state.is_intact, state.members) = (!has_failed, now);
            }
            if is_over {
                let _ = call(node.as_deref(), || drop(storage));
                self.state.lock().has_thread = false;
                return self.changed.notify_all();
            }
        }
    }
}

impl Storage {
    fn of(node: &impl Context) -> Option<Storage> {
        let own = node.callbacks().finders.peer_store();
        own.map(Storage::Application).or_else(|| MembersFile::of(&node.config()).map(Storage::File))
    }

    /// Returns the addresses, and a warning if the storage is faulty.
    fn load(&self, node: &impl Context) -> (Vec<SocketAddr>, Option<String>) {
        match self {
            Storage::File(file) => file.read(),
            Storage::Application(store) => match call(Some(node), || store.load()).and_then(|loaded| loaded) {
                Ok(found) => (found.into_iter().take(ADDRESSES_MAX).collect(), None),
                Err(e) => {
                    (Vec::new(), Some(format!("the peer store cannot load: {e}; the node starts with its seeds alone")))
                }
            },
        }
    }

    fn save(&self, node: Option<&impl Context>, addresses: &[SocketAddr]) -> Result<(), String> {
        match self {
            Storage::File(file) => file
                .write(addresses)
                .map_err(|e| format!("remember = {}: cannot write: {e}", file.path.name().display())),
            Storage::Application(store) => call(node, || store.save(addresses))
                .and_then(|saved| saved)
                .map_err(|e| format!("the peer store cannot save: {e}")),
        }
    }
}

/// Runs the application's code. The last save may outlive a node that was dropped.
fn call<T>(node: Option<&impl Context>, f: impl FnOnce() -> T) -> Result<T, String> {
    match node {
        Some(node) => node.callbacks().beside(f),
        None => catch_unwind(AssertUnwindSafe(f)).map_err(|_| "it panicked".into()),
    }
}

/// Selects the addresses to save: live members, then dead ones. Each node starts after its own name, so that the files
/// of a large cluster together cover all members.
fn choose(view: &View) -> Vec<SocketAddr> {
    let local = view.local();
    let (before, behind): (Vec<_>, Vec<_>) = view.members.iter().partition(|member| member.name < local.name);
    let others = || behind.iter().chain(&before).filter(|member| member.run != local.run);
    let is_live = |state| matches!(state, MemberState::Alive | MemberState::Suspect);
    if !others().any(|member| is_live(member.state)) {
        return Vec::new();
    }
    let live = others().filter(|member| is_live(member.state));
    let dead = others().filter(|member| member.state == MemberState::Dead);
    live.chain(dead).map(|member| member.address).take(ADDRESSES_MAX).collect()
}

impl MembersFile {
    /// Returns `None` if the option `remember` is not set.
    fn of(config: &Config) -> Option<MembersFile> {
        let path = &config.remember;
        (!path.is_empty()).then(|| MembersFile { path: Anchor::new(path), cluster: config.cluster.clone() })
    }

    fn head(&self) -> Vec<u8> {
        [TITLE, &[FORMAT], self.cluster.as_bytes()].concat()
    }

    /// Returns the addresses in the file, and a warning if it is faulty.
    fn read(&self) -> (Vec<SocketAddr>, Option<String>) {
        let (path, mut head, mut found) = (self.path.name(), None, Vec::new());
        let each = |record: &[u8]| match &head {
            None => head = Some(record.to_vec()),
            Some(_) if found.len() == ADDRESSES_MAX => {}
            Some(_) => found.extend(std::str::from_utf8(record).ok().and_then(|text| text.parse::<SocketAddr>().ok())),
        };
        bruit_os::descriptors::fill_standard();
        let file = File::options().read(true).write(true).open(path).or_else(|_| File::open(path));
        let damage = match file.and_then(|mut file| record_file::scan(|_, buf| file.read(buf), each)) {
            Ok((_, damage)) => damage,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return (Vec::new(), None),
            Err(e) => return (Vec::new(), Some(format!("remember = {}: cannot read: {e}", path.display()))),
        };
        let problem = match head {
            Some(head) if head == self.head() && damage == Damage::default() => return (found, None),
            Some(head) if head == self.head() => "it is damaged; using the readable entries",
            Some(head) if head.starts_with(TITLE) && head.get(TITLE.len()) > Some(&FORMAT) => {
                found.clear();
                "a later version of bruit has written it"
            }
            Some(head) if head.starts_with(TITLE) => {
                found.clear();
                "it has members of another cluster"
            }
            _ => {
                found.clear();
                "it has no list of members"
            }
        };
        let kept = match self.keep_aside() {
            Ok(aside) => format!("it is kept as {}", aside.display()),
            Err(e) => format!("it cannot be renamed ({e}) and will be replaced"),
        };
        (found, Some(format!("remember = {}: {problem}; {kept}", path.display())))
    }

    /// Renames the file to a name that is not in use.
    fn keep_aside(&self) -> io::Result<PathBuf> {
        let aside = (1..).map(|n| with_suffix(self.path.name(), &format!(".aside{n}"))).find(|path| !path.exists());
        let aside = aside.expect("there are more numbers than files");
        durable::rename(self.path.name(), &aside).map(|()| aside)
    }

    /// Replaces the file. After a crash there is either the old one or the new one.
    fn write(&self, addresses: &[SocketAddr]) -> io::Result<()> {
        let mut bytes = Vec::new();
        record_file::push(&mut bytes, &[&self.head()]);
        addresses.iter().for_each(|address| record_file::push(&mut bytes, &[address.to_string().as_bytes()]));
        let path = self.path.resolve()?;
        let new = with_suffix(&path, ".new");
        let mut file = private::create(new.as_ref())?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        durable::rename(&new, &path)
    }
}

fn with_suffix(path: &Path, end: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(end);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file in `core/tests/formats/1` has these members of the cluster "shop". It never changes.
    #[test]
    fn a_file_of_format_1_is_read() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats/1/members");
        let file = MembersFile { path: Anchor::new(path), cluster: "shop".into() };
        let members = ["10.0.0.7:18946", "[2001:db8::7]:7000"].map(|text| text.parse().unwrap());
        assert_eq!(file.read(), (members.to_vec(), None));
    }
}
