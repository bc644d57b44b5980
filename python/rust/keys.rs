//! Reads and changes the keys of a running cluster.

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{KeyScope, Node};

/// (name, whether it answered, all key IDs, the encryption key's ID)
type MemberKeys = (String, bool, Vec<String>, Option<String>);

/// Applies `change`, if any, and returns the members' keyrings.
pub async fn call(node: Node, change: Option<(String, [u8; 32])>, scope: KeyScope) -> Result<Vec<MemberKeys>> {
    let report = match change.as_ref().map(|(name, key)| (name.as_str(), key)) {
        None => node.keys_task(scope).await,
        Some(("install", key)) => node.install_key_task(key, scope).await,
        Some(("use", key)) => node.use_key_task(key, scope).await,
        Some(("remove", key)) => node.remove_key_task(key, scope).await,
        Some(_) => Err(Error::new(Code::Invalid, "change: expected install, use or remove")),
    }?;
    let answered = report.members.iter().map(|member| {
        let opens = member.opens.iter().map(ToString::to_string).collect();
        (member.name.to_string(), true, opens, member.seals.map(|key| key.to_string()))
    });
    let silent = report.silent.iter().map(|name| (name.to_string(), false, Vec::new(), None));
    Ok(answered.chain(silent).collect())
}
