//! Keeps a generated name in `data_dir`, so that a restarted member is the same member.

use std::fs;
use std::io::ErrorKind::NotFound;
use std::path::Path;

use super::identity::replace_private;
use bruit_proto::config::decode;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;

const FILE: &str = "name";

/// Returns the name in the directory, after storing `generated` if it has none.
pub(crate) fn keep(directory: &Path, generated: NodeName) -> Result<NodeName> {
    let path = directory.join(FILE);
    match fs::read(&path) {
        Ok(bytes) => decode(&bytes).and_then(|text| NodeName::new(text.trim())).map_err(|_| {
            let remedy =
                "write this member's name into it, set the option name, or remove the file to become a new member";
            Error::new(Code::Corrupt, format!("{} does not hold a member's name; {remedy}", path.display()))
        }),
        Err(e) if e.kind() == NotFound => match replace_private(&path, &format!("{generated}\n")) {
            Ok(()) => Ok(generated),
            Err(e) => Err(Error::io(format!("cannot write {}", path.display()), &e)),
        },
        Err(e) => Err(Error::io(format!("cannot read {}", path.display()), &e)),
    }
}
