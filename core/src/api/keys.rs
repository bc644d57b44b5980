//! Key rotation at runtime, on this node or across the cluster.
//! [`Envelope::adopt_keys`](bruit_proto::wire::encryption::Envelope::adopt_keys) resolves conflicting changes.

use std::fmt;
use std::sync::Arc;

use super::queries::Query;
use crate::delivery::answer::Progress;
use crate::delivery::task::{Finally, block_on};
use crate::net::key_rotation;
use crate::net::sockets::Sockets;
use crate::node::simulated::not_simulated;
use crate::node::{FOREVER, Node};
use crate::types::Wait;
use bruit_os::clock;
use bruit_proto::config::Plaintext;
use bruit_proto::engine::Question;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::id::NodeName;
use bruit_proto::view::MemberState;
use bruit_proto::wire::certificate::Role;
use bruit_proto::wire::encryption::{KEYS_MAX, KEYS_TOPIC, Keyring};

/// The nodes whose keyring a call reads or changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyScope {
    /// This node only.
    Here,
    /// All members. The call waits for their responses.
    Everywhere(Wait),
}

/// A key's fingerprint, which is the same on all members of a cluster and does not reveal the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct KeyId(pub u64);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// One member's keyring.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberKeys {
    pub name: NodeName,
    /// The keys that it accepts on incoming packets.
    pub opens: Vec<KeyId>,
    /// Its primary key, which encrypts outgoing packets, or `None` if it sends plaintext.
    pub seals: Option<KeyId>,
}

/// The keyrings of all members, this node's first, and the members that did not respond.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyReport {
    pub members: Vec<MemberKeys>,
    /// Live members that did not respond in time. They may still have applied the change.
    pub silent: Vec<NodeName>,
}

impl KeyReport {
    /// Returns whether every live member responded and accepts `key`. If so, it is safe to make it the primary key.
    pub fn all_open(&self, key: KeyId) -> bool {
        self.silent.is_empty() && self.members.iter().all(|member| member.opens.contains(&key))
    }

    /// Returns whether every live member responded and has `key` as its primary key. If so, it is safe to remove the
    /// others.
    pub fn all_seal(&self, key: KeyId) -> bool {
        self.silent.is_empty() && self.members.iter().all(|member| member.seals == Some(key))
    }
}

#[derive(Clone, Copy)]
enum Change {
    Install,
    Use,
    Remove,
}

impl Node {
    /// Lists the fingerprints of the installed keys.
    ///
    /// With [`KeyScope::Everywhere`], it fails like [`Node::query`].
    pub fn keys(&self, scope: KeyScope) -> Result<KeyReport> {
        block_on(self.keys_task(scope))
    }

    #[doc(hidden)]
    pub async fn keys_task(&self, scope: KeyScope) -> Result<KeyReport> {
        let sockets = self.sockets()?;
        match scope {
            KeyScope::Here => Ok(self.own_keys(&sockets)),
            KeyScope::Everywhere(wait) => Ok(collect(self.ask_for_keys(&sockets, &[], wait).await?).await),
        }
    }

    /// Installs a 32-byte key, so that packets encrypted with it are accepted. An already installed key keeps its
    /// position. A restarted node uses the keys in its configuration, so add the key there too, or set `keyring_file`.
    ///
    /// With [`KeyScope::Everywhere`], all members adopt this node's updated keyring. An offline member adopts it when
    /// it returns, provided that the others still accept its key. The keyring is sent encrypted with the current
    /// primary key: if that key has leaked, distribute the new one through configuration instead.
    ///
    /// # Errors
    ///
    /// A failed call changes nothing. Besides the errors of [`Node::query`]:
    ///
    /// - `E_INVALID`: the key is not 32 bytes long.
    /// - `E_LIMIT`: six keys are already installed.
    /// - `E_AUTH`: members send plaintext, so the key cannot be distributed safely.
    pub fn install_key(&self, key: &[u8], scope: KeyScope) -> Result<KeyReport> {
        block_on(self.install_key_task(key, scope))
    }

    #[doc(hidden)]
    pub async fn install_key_task(&self, key: &[u8], scope: KeyScope) -> Result<KeyReport> {
        self.change_keys(Change::Install, key, scope).await
    }

    /// Makes `key` the primary key, which encrypts all outgoing packets from now on. Check [`KeyReport::all_open`]
    /// first.
    ///
    /// Returns `E_NOT_FOUND` if the key is not installed, and otherwise behaves like [`Node::install_key`].
    pub fn use_key(&self, key: &[u8], scope: KeyScope) -> Result<KeyReport> {
        block_on(self.use_key_task(key, scope))
    }

    #[doc(hidden)]
    pub async fn use_key_task(&self, key: &[u8], scope: KeyScope) -> Result<KeyReport> {
        self.change_keys(Change::Use, key, scope).await
    }

    /// Removes a key, so that packets encrypted with it are rejected. An offline member that has no other key will need
    /// a new configuration.
    ///
    /// Returns `E_STATE` for the primary key, and `E_NOT_FOUND` if the scope is this node and the key is not installed.
    /// Otherwise it behaves like [`Node::install_key`].
    pub fn remove_key(&self, key: &[u8], scope: KeyScope) -> Result<KeyReport> {
        block_on(self.remove_key_task(key, scope))
    }

    #[doc(hidden)]
    pub async fn remove_key_task(&self, key: &[u8], scope: KeyScope) -> Result<KeyReport> {
        self.change_keys(Change::Remove, key, scope).await
    }

    fn sockets(&self) -> Result<Arc<Sockets>> {
        self.shared().check()?;
        if self.shared().process().is_some() {
            return Err(not_simulated("listing or changing keys"));
        }
        self.shared().peek(|live| live.sockets.clone()).ok_or_else(|| self.shared().state_error())
    }

    fn own_keys(&self, sockets: &Sockets) -> KeyReport {
        let members = vec![read(self.name(), &sockets.envelope().answer_about_keys()).expect("we wrote it")];
        KeyReport { members, silent: Vec::new() }
    }

    async fn change_keys(&self, change: Change, key: &[u8], scope: KeyScope) -> Result<KeyReport> {
        let sockets = self.sockets()?;
        let Ok(key) = <[u8; 32]>::try_from(key) else {
            let text = format!("a key of {} bytes: expected 32; nothing changed", key.len());
            return Err(Error::new(Code::Invalid, text));
        };
        let KeyScope::Everywhere(wait) = scope else {
            let mut envelope = sockets.envelope_mut();
            let ring = changed(envelope.keyring(), change, key, false)?;
            envelope.set_keyring(ring);
            drop(envelope);
            self.shared().save_keys();
            return Ok(self.own_keys(&sockets));
        };
        self.shared().peek(|live| live.engine.require(Role::MANAGER, "change the cluster's keys")).transpose()?;
        let old = sockets.envelope().keyring().clone();
        if !old.seals() {
            let text = "members send in clear, which would expose the key: install and use it locally on each member; nothing changed";
            return Err(Error::new(Code::Auth, text));
        }
        let mut ring = changed(&old, change, key, true)?;
        (ring.changed, ring.is_private) = (clock::wall().0.max(old.changed + 1), false);
        let mut data = ring.changed.to_le_bytes().to_vec();
        ring.keys.iter().for_each(|key| data.extend_from_slice(key));
        // The query is encrypted with the old keys, which all members have.
        let asked = self.ask_for_keys(&sockets, &data, wait).await?;
        let adopt = Finally(|| key_rotation::adopt(self.shared(), &sockets, ring.clone()));
        let mut report = collect(asked).await;
        drop(adopt);
        self.shared().save_keys();
        report.members[0] = self.own_keys(&sockets).members.remove(0);
        Ok(report)
    }

    /// Returns a report in which all other members are still silent, and the query for their answers if they are
    /// awaited.
    async fn ask_for_keys(&self, sockets: &Sockets, data: &[u8], wait: Wait) -> Result<(KeyReport, Option<Query>)> {
        let timeout = match wait {
            // The default query timeout. Members apply the change, but their answers are not awaited.
            Wait::Now => None,
            Wait::For(time) => Some(time.min(FOREVER)),
            Wait::Forever => Some(FOREVER),
        };
        let question = Question { topic: KEYS_TOPIC, data, timeout, ..Question::default() };
        let me = self.name();
        let view =
            self.shared().peek(|live| live.engine.view(clock::now())).ok_or_else(|| self.shared().state_error())?;
        let mut report = self.own_keys(sockets);
        report.silent = view
            .members
            .iter()
            .filter(|m| matches!(m.state, MemberState::Alive | MemberState::Suspect) && m.name != me)
            .map(|m| m.name.clone())
            .collect();
        if report.silent.is_empty() {
            return Ok((report, None));
        }
        let query = self.gather_task(wait, &|live, now, out| live.engine.query(now, &question, out)).await?;
        Ok((report, (wait != Wait::Now).then_some(query)))
    }
}

/// Adds the members' answers to the report.
async fn collect((mut report, query): (KeyReport, Option<Query>)) -> KeyReport {
    while let Some(query) = &query
        && let Some(progress) = query.await_progress(None).await
    {
        if let Progress::Answer(reply) = progress
            && let Some(keys) = read(reply.sender().clone(), reply.data())
        {
            report.silent.retain(|name| *name != keys.name);
            report.members.push(keys);
        }
    }
    report
}

/// Returns the keyring with `change` applied.
fn changed(ring: &Keyring, change: Change, key: [u8; 32], is_for_all: bool) -> Result<Keyring> {
    let mut ring = ring.clone();
    let place = ring.keys.iter().position(|&other| other == key);
    let no = |code, text| Err(Error::new(code, text));
    match (change, place) {
        (Change::Install, Some(_)) => {}
        (Change::Install, None) if ring.keys.len() >= KEYS_MAX => {
            return no(Code::Limit, format!("there are {} keys already: remove one; nothing changed", ring.keys.len()));
        }
        (Change::Install, None) => {
            // The first key of a cluster that sends in clear does not seal yet.
            if ring.keys.is_empty() {
                ring.plaintext = Plaintext::Sent;
            }
            ring.keys.push(key);
        }
        // Allowed, because the call may be a second attempt after some members did not answer.
        (Change::Remove, None) if is_for_all => {}
        (_, None) => return no(Code::NotFound, "the key is not installed; nothing changed".into()),
        (Change::Use, Some(place)) => {
            ring.keys[..=place].rotate_right(1);
            if ring.plaintext == Plaintext::Sent {
                ring.plaintext = Plaintext::Opened;
            }
        }
        (Change::Remove, Some(0)) if ring.seals() => {
            return no(Code::State, "the key is in use: use another one first; nothing changed".into());
        }
        (Change::Remove, Some(place)) => _ = ring.keys.remove(place),
    }
    Ok(ring)
}

/// Parses a member's answer: see `Envelope::answer_about_keys`.
fn read(name: NodeName, told: &[u8]) -> Option<MemberKeys> {
    let (&seals, ids) = told.split_first()?;
    let opens: Vec<KeyId> = ids.as_chunks().0.iter().map(|&id| KeyId(u64::from_le_bytes(id))).collect();
    Some(MemberKeys { name, seals: opens.first().copied().filter(|_| seals == 1), opens })
}

/// For `fuzz/`: any bytes as the answer of a member about its keys.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    if let Some(keys) = read(NodeName::new("member").expect("it is valid"), bytes) {
        assert!(keys.seals.is_none_or(|key| keys.opens.contains(&key)));
    }
}
