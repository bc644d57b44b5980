//! Reads the file that the option `authorship_baseline` names.

use std::fs;

use bruit_proto::config::decode;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::replication::baseline::Baseline;

/// About 130 million digests, which take 2 GiB of memory. Chosen.
const SIZE_MAX: u64 = 4 << 30;

pub(crate) fn load(path: &str) -> Result<Baseline> {
    if path.is_empty() {
        return Ok(Baseline::default());
    }
    let unreadable = |e| Error::io(format!("authorship_baseline: cannot read {path}"), &e);
    let file = fs::metadata(path).map_err(unreadable)?;
    let text = match file.is_file() && file.len() <= SIZE_MAX {
        true => decode(&fs::read(path).map_err(unreadable)?),
        false => Err(Error::new(Code::Invalid, "expected a regular file of at most 4 GiB")),
    };
    text.and_then(|text| Baseline::parse(&text))
        .map_err(|e| Error::new(e.code, format!("authorship_baseline {path}: {}", e.text)))
}
