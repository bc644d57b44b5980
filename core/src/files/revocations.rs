//! The revocations that a node has learned, one per line in hexadecimal. The file is `revocations` in `data_dir`. A second copy,
//! `IDENTITY.revocations` beside the identity file, outlasts a restore of that directory.

use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::{Path, PathBuf, absolute};
use std::sync::Arc;

use super::data_dir::Ownership;
use super::identity::replace_private;
use crate::context::Context;
use bruit_os::lock::Mutex;
use bruit_os::spawn;
use bruit_proto::config::Config;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::{hex, unhex};
use bruit_proto::wire::certificate::Revocation;

pub(super) const FILE: &str = "revocations";

#[derive(Clone, Default)]
pub(crate) struct RevocationFile(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Only the last must be writable, because an identity is often mounted read-only.
    paths: Vec<PathBuf>,
    /// The most that this run has tried to store, and why that failed.
    all: Vec<Revocation>,
    failure: Option<Error>,
}

impl RevocationFile {
    /// Reads both places, because the node may have had no `data_dir` before. It fails rather than readmit a revoked member.
    pub fn load(&self, config: &Config) -> Result<Vec<Revocation>> {
        let in_data_dir = (!config.data_dir.is_empty()).then(|| Path::new(&config.data_dir).join(FILE));
        let (mut all, mut paths) = (Vec::new(), Vec::new());
        for path in [PathBuf::from(format!("{}.revocations", config.identity))].into_iter().chain(in_data_dir) {
            let failed = |e| Error::io(format!("cannot read {}", path.display()), &e);
            let text = match std::fs::read_to_string(&path) {
                Err(e) if matches!(e.kind(), NotFound | NotADirectory) || config.identity_authority.is_empty() => {
                    String::new()
                }
                read => read.map_err(failed)?,
            };
            for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty()) {
                let text = || {
                    format!(
                        "{}, line {number}: the revocation is damaged; copy the file from another member",
                        path.display()
                    )
                };
                all.push(Revocation(unhex(line.trim()).ok_or_else(|| Error::new(Code::Corrupt, text()))?));
            }
            paths.push(absolute(&path).map_err(failed)?);
        }
        if !all.is_empty() && !paths[0].exists() {
            let _ = write(&paths[0], &all);
        }
        self.0.lock().paths = paths;
        Ok(all)
    }

    /// Also retries what an earlier call could not store.
    pub fn store(&self, all: &[Revocation]) -> Result<()> {
        let state = &mut *self.0.lock();
        // The set only grows, and threads can overtake each other.
        if all.len() > state.all.len() {
            state.all = all.into();
        } else if state.failure.is_none() {
            return Ok(());
        }
        for path in &state.paths {
            state.failure = write(path, &state.all).err();
        }
        state.failure.clone().map_or(Ok(()), Err)
    }

    /// Stores them on a new thread, because the caller may be the event loop.
    pub fn store_later(&self, node: &Arc<impl Context>, ownership: Option<Arc<Ownership>>, all: Vec<Revocation>) {
        let (file, own) = (self.clone(), node.clone());
        let store = move || {
            file.store(&all).unwrap_or_else(|e| own.warn(e.text));
            drop(ownership);
        };
        if let Err(e) = spawn::spawn("bruit-revoked", store) {
            node.warn(format!("cannot start the thread that stores revocations: {e}"));
        }
    }
}

fn write(path: &Path, all: &[Revocation]) -> Result<()> {
    let text: String = all.iter().map(|revocation| hex(&revocation.0) + "\n").collect();
    let what = "the revocations apply, but need a writable data_dir to survive a restart";
    replace_private(path, &text).map_err(|e| Error::io(format!("{what}: cannot write {}", path.display()), &e))
}
