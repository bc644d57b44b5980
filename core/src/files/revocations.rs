//! The revocations that a node has learned, one per line in hexadecimal. The file is `revocations` in `data_dir`. A
//! second copy, `IDENTITY.revocations` beside the identity file, outlasts a restore of that directory.
//!
//! The case of a line's letters is its checksum, as in Ethereum's EIP-55, because release 0.1.2 refuses any other
//! addition. A signature is no substitute: it needs the cluster label, which may have changed and which an offline
//! check does not know.

use std::io;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::digest::{SHA256, digest};

use super::data_dir::Ownership;
use super::identity::replace_private;
use crate::context::Context;
use bruit_os::anchor::Anchor;
use bruit_os::lock::Mutex;
use bruit_os::spawn;
use bruit_proto::config::Config;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::{hex, unhex};
use bruit_proto::sorted::sort_by_key;
use bruit_proto::wire::certificate::Revocation;

pub(super) const FILE: &str = "revocations";

pub(super) const REMEDY: &str = "copy the file from another member, or delete that line and revoke the identity again";

enum Line {
    Checked(Revocation),
    /// All in one case: from an earlier release, or added by hand.
    Unchecked(Revocation),
    Damaged,
}

#[derive(Clone, Default)]
pub(crate) struct RevocationFile(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Only the last must be writable, because an identity is often mounted read-only.
    paths: Vec<Anchor>,
    /// The most that this run has tried to store, and why that failed.
    all: Vec<Revocation>,
    failure: Option<Error>,
    /// Loaded without a checksum or a valid signature. A checksum would hide their damage, so they never get one.
    /// Sorted.
    doubtful: Vec<Revocation>,
}

impl RevocationFile {
    /// Reads both places, because the node may have had no `data_dir` before. It fails rather than readmit a revoked
    /// member. Also returns a warning.
    pub fn load(&self, config: &Config) -> Result<(Vec<Revocation>, Option<String>)> {
        let in_data_dir = (!config.data_dir.is_empty()).then(|| Path::new(&config.data_dir).join(FILE));
        let (mut all, mut paths, mut warning) = (Vec::new(), Vec::new(), None);
        let mut doubtful = Vec::new();
        for path in [PathBuf::from(format!("{}.revocations", config.identity))].into_iter().chain(in_data_dir) {
            let failed = |e| Error::io(format!("cannot read {}", path.display()), &e);
            let lines = match read(&path) {
                Err(e) if matches!(e.kind(), NotFound | NotADirectory) || config.identity_authority.is_empty() => {
                    Vec::new()
                }
                Ok(lines) if lines.is_empty() => {
                    let remedy = "if identities were revoked, copy the file from another member; otherwise delete it";
                    warning.get_or_insert_with(|| format!("{} is empty: {remedy}", path.display()));
                    lines
                }
                read => read.map_err(failed)?,
            };
            for (number, line) in lines {
                let text = |fault| format!("{}, line {number}: the revocation is {fault}; {REMEDY}", path.display());
                all.push(match line {
                    Line::Damaged => return Err(Error::new(Code::Corrupt, text("damaged"))),
                    Line::Unchecked(revocation) if !revocation.is_signed_for(&config.cluster) => {
                        warning.get_or_insert_with(|| text("damaged or for another cluster label"));
                        doubtful.push(revocation);
                        revocation
                    }
                    Line::Checked(revocation) | Line::Unchecked(revocation) => revocation,
                });
            }
            paths.push(Anchor::new(&path));
        }
        sort_by_key(&mut doubtful, |it| it.0);
        if !all.is_empty() && doubtful.is_empty() && !paths[0].name().exists() {
            let _ = write(&paths[0], &all, &[]);
        }
        let state = &mut *self.0.lock();
        (state.paths, state.doubtful) = (paths, doubtful);
        Ok((all, warning))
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
            state.failure = write(path, &state.all, &state.doubtful).err();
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

/// The number of the file's first damaged line.
pub(super) fn find_damage(path: &Path) -> io::Result<Option<usize>> {
    Ok(read(path)?.iter().find(|(_, line)| matches!(line, Line::Damaged)).map(|&(number, _)| number))
}

/// The lines that are not blank, with their numbers.
fn read(path: &Path) -> io::Result<Vec<(usize, Line)>> {
    let bytes = std::fs::read(path)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty());
    Ok(lines.map(|(number, line)| (number, parse(line))).collect())
}

fn parse(line: &str) -> Line {
    let is_mixed = line.contains(char::is_lowercase) && line.contains(char::is_uppercase);
    match unhex(line).map(Revocation) {
        Some(revocation) if !is_mixed => Line::Unchecked(revocation),
        Some(revocation) if line == with_checksum(&revocation) => Line::Checked(revocation),
        _ => Line::Damaged,
    }
}

/// Digit `i` is upper case if bit `i` of the hash is set.
fn with_checksum(revocation: &Revocation) -> String {
    let hash = digest(&SHA256, &revocation.0);
    let is_upper = |i: usize| hash.as_ref()[i / 8] >> (i % 8) & 1 == 1;
    hex(&revocation.0).char_indices().map(|(i, c)| if is_upper(i) { c.to_ascii_uppercase() } else { c }).collect()
}

fn write(path: &Anchor, all: &[Revocation], doubtful: &[Revocation]) -> Result<()> {
    let is_doubtful = |revocation: &Revocation| doubtful.binary_search_by_key(&revocation.0, |it| it.0).is_ok();
    let text: String =
        all.iter().map(|it| if is_doubtful(it) { hex(&it.0) } else { with_checksum(it) } + "\n").collect();
    let what = "the revocations apply, but need a writable data_dir to survive a restart";
    let written = path.resolve().and_then(|path| replace_private(&path, &text));
    written.map_err(|e| Error::io(format!("{what}: cannot write {}", path.name().display()), &e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_in_a_line_is_detected() {
        let revocation = Revocation(std::array::from_fn(|i| (i * 37) as u8));
        let line = with_checksum(&revocation);
        assert!(matches!(parse(&line), Line::Checked(read) if read == revocation));
        for bit in 0..line.len() * 8 {
            let mut bytes = line.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(parse(&String::from_utf8_lossy(&bytes)), Line::Damaged), "bit {bit}");
        }
        for line in [line.to_lowercase(), line.to_uppercase()] {
            assert!(matches!(parse(&line), Line::Unchecked(read) if read == revocation));
        }
    }
}
