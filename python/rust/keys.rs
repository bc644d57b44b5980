//! Reads and changes the keys of a running cluster.

use std::sync::{Arc, OnceLock};

use bruit_core::error::{Code, Result};
use bruit_core::runtime::{KeyReport, KeyScope, Node};
use pyo3::prelude::*;

use crate::errors::error;

/// The members' keyrings, available once the call that collects them has finished.
#[pyclass(frozen, module = "bruit._native")]
pub struct Keys(Arc<OnceLock<KeyReport>>);

/// `Node::install_key`, `Node::use_key` or `Node::remove_key`.
type Change = fn(&Node, &[u8], KeyScope) -> Result<KeyReport>;

/// Returns the pending call and the slot for its results. Without a `change`, it only lists the keys.
pub fn ask(
    node: Node,
    change: Option<(Change, [u8; 32])>,
    scope: KeyScope,
) -> (Keys, impl FnOnce() -> Result<u64> + Send + 'static) {
    let place = Arc::new(OnceLock::new());
    let keys = Keys(place.clone());
    let call = move || {
        let report = match change {
            Some((change, key)) => change(&node, &key, scope)?,
            None => node.keys(scope)?,
        };
        let silent = report.silent.len() as u64;
        let _ = place.set(report);
        Ok(silent)
    };
    (keys, call)
}

pub fn change(name: &str) -> PyResult<Change> {
    match name {
        "install" => Ok(Node::install_key),
        "use" => Ok(Node::use_key),
        "remove" => Ok(Node::remove_key),
        _ => Err(error(Code::Invalid, "change: expected install, use or remove")),
    }
}

/// (name, whether it answered, all key IDs, the encryption key's ID)
type MemberKeys = (String, bool, Vec<String>, Option<String>);

#[pymethods]
impl Keys {
    fn members(&self) -> Vec<MemberKeys> {
        let Some(report) = self.0.get() else { return Vec::new() };
        let answered = report.members.iter().map(|member| {
            let opens = member.opens.iter().map(ToString::to_string).collect();
            (member.name.to_string(), true, opens, member.seals.map(|key| key.to_string()))
        });
        let silent = report.silent.iter().map(|name| (name.to_string(), false, Vec::new(), None));
        answered.chain(silent).collect()
    }
}
