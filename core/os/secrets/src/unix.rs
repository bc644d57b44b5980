//! Checks a file's mode. A finding is the end of a message: the evidence and the remedy.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

/// Whether every user can read or change the file.
pub fn open_to_all(file: &File) -> io::Result<Option<String>> {
    finding(file, 0o006, "chmod o-rw")
}

/// Whether the file is too open for a private key. Its group may read it, because Kubernetes and systemd provide
/// secrets that way.
pub fn open_to_others(file: &File) -> io::Result<Option<String>> {
    finding(file, 0o037, "chmod 600")
}

fn finding(file: &File, forbidden: u32, remedy: &str) -> io::Result<Option<String>> {
    let mode = file.metadata()?.mode() & 0o777;
    Ok((mode & forbidden != 0).then(|| format!("(mode {mode:o}): {remedy}")))
}
