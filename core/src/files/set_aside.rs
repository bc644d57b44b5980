//! Saves the keys of a Raft group that lost a merge or was replaced by a reset, so that an operator can restore them.
//!
//! The file is `agreed-keys-GENERATION.jsonl` in `data_dir`, with one JSON object per key. bruit never reads it.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};

use super::data_dir::Ownership;
use crate::context::Context;
use crate::delivery::logging::level;
use bruit_os::{durable, private, spawn};
use bruit_proto::error::Result;
use bruit_proto::hex::hex;
use bruit_proto::wire::agreement::Entry;

/// Not derived.
const RETRY: Duration = Duration::from_secs(2);

/// Saves the entries on a new thread, because the caller may be the event loop. That thread calls `share` to keep the
/// directory locked while it writes.
pub(crate) fn save<N: Context>(
    node: &Arc<N>,
    share: fn(&N) -> Result<Arc<Ownership>>,
    generation: u32,
    entries: Vec<Entry>,
) {
    let data_dir = node.config().data_dir.clone();
    if data_dir.is_empty() || entries.is_empty() {
        return;
    }
    let failed = |node: &Arc<N>, cause: String| {
        node.warn(format!("the agreed keys of the abandoned quorum group could not be saved: {cause}"));
    };
    let weak = Arc::downgrade(node);
    let save = move || {
        let (text, mut has_warned) =
            (String::from_iter(entries.iter().map(|entry| line(entry).to_string() + "\n")), false);
        while let Some(node) = weak.upgrade() {
            let owner = match share(&node) {
                Ok(owner) => owner,
                Err(_) if has_warned => return,
                Err(stopped) => return failed(&node, stopped.text),
            };
            let saved = owner.directory(&data_dir).map_err(|e| e.text).and_then(|directory| {
                let path = free_path(&directory, generation, &text);
                write(&path, &text).map(|()| path.clone()).map_err(|e| format!("{}: {e}", path.display()))
            });
            match saved {
                Ok(path) => {
                    return node.log(level::WARNING, "bruit::node", || {
                        format!(
                            "{} agreed keys of the abandoned quorum group are saved in {}",
                            entries.len(),
                            path.display()
                        )
                    });
                }
                Err(_) if std::mem::replace(&mut has_warned, true) => {}
                Err(cause) => failed(
                    &node,
                    cause + "; free space or repair the disk before you stop this node, which keeps trying",
                ),
            }
            drop((owner, node));
            std::thread::sleep(RETRY);
        }
    };
    if let Err(e) = spawn::spawn("bruit-set-aside", save) {
        failed(node, e.to_string());
    }
}

/// A voter can set different keys of one generation aside, if another voter's store was rolled back.
fn free_path(directory: &Path, generation: u32, text: &str) -> PathBuf {
    let suffixes = std::iter::once(String::new()).chain((2_u64..).map(|copy| format!("-{copy}")));
    let mut paths = suffixes.map(|suffix| directory.join(format!("agreed-keys-{generation}{suffix}.jsonl")));
    paths.find(|path| !std::fs::read(path).is_ok_and(|saved| saved != text.as_bytes())).expect("there is no end")
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let unfinished = path.with_extension("new");
    let mut file = private::create(&unfinished)?;
    // A partial file would take the last free space from the Raft log.
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .inspect_err(|_| _ = std::fs::remove_file(&unfinished))?;
    durable::rename(&unfinished, path)
}

/// Bytes that are not UTF-8 are written in hex, under a field name that ends in `_hex`.
fn line(entry: &Entry) -> Value {
    let (length, rest) = entry.key.split_first().unwrap_or((&0, &[]));
    let (name, key) = rest.split_at(rest.len().min((*length).into()));
    let value = entry.value.as_ref().map_or(&[][..], |(_, value)| value);
    let field = |(field, bytes): (&str, &[u8])| match std::str::from_utf8(bytes) {
        Ok(text) => (field.to_owned(), Value::from(text)),
        Err(_) => (format!("{field}_hex"), Value::from(hex(bytes))),
    };
    Value::Object(Map::from_iter([("name", name), ("key", key), ("value", value)].map(field)))
}
