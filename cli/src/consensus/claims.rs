//! `locks`: lists the cluster's locks, semaphores and elections, with their holders and waiters.

use bruit_core::runtime::fence_text;
use bruit_core::runtime::tools::ConsensusCall;
use serde_json::Value;

use crate::args::Args;
use crate::{Result, WELL, output};

/// The number of holders or waiters that a row names.
const NAMED_MAX: usize = 8;

pub fn locks(args: &Args) -> Result<u8> {
    let [name] = args.expect(["[NAME]"])?;
    let locks = super::ask(args, ConsensusCall::Claims { name: name.map(str::to_owned) }, &[])?;
    let mut locks: Vec<Value> = locks.into_iter().map(|piece| piece.value).collect();
    locks.sort_by(|a, b| (a["name"].as_str(), a["key"].as_str()).cmp(&(b["name"].as_str(), b["key"].as_str())));
    if args.is_json()? {
        for holder in locks.iter_mut().filter_map(|lock| lock.get_mut("holders")?.as_array_mut()).flatten() {
            if let Some(fence) = holder["fence"].as_u64() {
                holder["fence_text"] = fence_text(fence).into();
            }
        }
        output::json(&Value::Array(locks))?;
    } else if !locks.is_empty() {
        let mut rows = vec![["NAME", "KEY", "PERMITS", "HOLDERS", "WAITERS"].map(str::to_owned).to_vec()];
        rows.extend(locks.iter().map(row));
        output::line(&output::columns(&rows))?;
    }
    Ok(WELL)
}

fn row(lock: &Value) -> Vec<String> {
    let all = |field: &str| lock[field].as_array().into_iter().flatten();
    let holder = |holder| format!("{} (fence {})", output::text(holder, "member"), output::text(holder, "fence"));
    let waiters = all("waiters").filter_map(Value::as_str).map(output::plain);
    let delayed = lock["delayed"].as_u64().filter(|&count| count > 0).map(|count| format!(" ({count} in lock delay)"));
    let cells = [
        output::text(lock, "name"),
        output::text(lock, "key"),
        output::text(lock, "permits") + &delayed.unwrap_or_default(),
        abridged(all("holders").map(holder), all("holders").count()),
        abridged(waiters, lock["waiting"].as_u64().unwrap_or_default() as usize),
    ];
    cells.map(|cell| if cell.is_empty() { "-".into() } else { cell }).into()
}

fn abridged(names: impl Iterator<Item = String>, total: usize) -> String {
    let named: Vec<String> = names.take(NAMED_MAX).collect();
    match total.saturating_sub(named.len()) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_shows_a_lock_delay_and_abridges_a_long_queue() {
        let lock = serde_json::json!({
            "name": "pool", "key": "", "permits": 1, "holders": [], "delayed": 1, "waiters": vec!["b"; 256], "waiting": 300,
        });
        assert_eq!(row(&lock), ["pool", "-", "1 (1 in lock delay)", "-", "b, b, b, b, b, b, b, b and 292 more"]);
    }
}
