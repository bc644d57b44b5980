//! Atomic writes of agreed keys, with conditions and lifetimes.

use std::time::Duration;

use super::locks::Claimed;
use super::operation::submit;
use super::{AgreedKeys, millis};
use crate::types::Wait;
use bruit_proto::consensus::calls::errors::{describe_lock, refused};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::wire::agreement::{Answer, Bytes, Compare, Condition, Expiry, Test, Write};

/// Writes that [`AgreedKeys::transact`] applies together, if all conditions hold.
///
/// ```no_run
/// # use bruit_core::runtime::{Compare, Transaction, Wait};
/// # fn f(node: bruit_core::Node) -> bruit_proto::Result<()> {
/// let keys = node.agreed("jobs")?;
/// let lock = keys.lock(b"nightly", Wait::Forever)?;
/// let start = Transaction::new().while_holding(&lock).when_value(b"state", Compare::Equal, Some(b"idle"));
/// keys.transact(start.put(b"state", b"running").delete(b"result"), Wait::Forever)?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Transaction {
    /// The keys in these two lack their namespace.
    conditions: Vec<Condition>,
    writes: Vec<Write>,
    guards: Vec<Condition>,
}

/// When the voters delete the value of an agreed key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lifetime {
    #[default]
    Forever,
    /// When this node leaves, exits or loses its lease. The last case also causes a WARNING here.
    Ephemeral,
    /// After this time, never earlier. Time without a Raft leader does not count.
    Ttl(Duration),
}

/// One operation in an [`AgreedKeys::write`] transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AgreedWrite<'a> {
    pub key: &'a [u8],
    /// `None` deletes the key.
    pub value: Option<&'a [u8]>,
    /// The expected version, for compare-and-set. 0 requires a key that has neither a value nor a holder.
    pub if_version: Option<u64>,
    pub lifetime: Lifetime,
}

impl<'a> AgreedWrite<'a> {
    /// Creates an unconditional write, or a deletion if `value` is `None`.
    pub fn new(key: &'a [u8], value: Option<&'a [u8]>) -> AgreedWrite<'a> {
        AgreedWrite { key, value, if_version: None, lifetime: Lifetime::Forever }
    }

    /// Makes the write conditional on the key's version (compare-and-set).
    pub fn if_version(mut self, version: Option<u64>) -> AgreedWrite<'a> {
        self.if_version = version;
        self
    }

    /// Lets the value expire. Every write of a key replaces its lifetime.
    pub fn lifetime(mut self, lifetime: Lifetime) -> AgreedWrite<'a> {
        self.lifetime = lifetime;
        self
    }
}

impl Transaction {
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Compares a key's version. A key that has neither a value nor claims has version 0.
    pub fn when_version(mut self, key: &[u8], how: Compare, version: u64) -> Transaction {
        self.conditions.push(Condition { key: key.into(), test: Test::Version(how, version) });
        self
    }

    /// Compares a key's value in byte order. `None` stands for no value, and sorts first.
    pub fn when_value(mut self, key: &[u8], how: Compare, value: Option<&[u8]>) -> Transaction {
        self.conditions.push(Condition { key: key.into(), test: Test::Value(how, value.map(Bytes::from)) });
        self
    }

    /// Requires that the lock's present grant is still valid when the voters apply the transaction.
    pub fn while_holding(mut self, lock: &Claimed) -> Transaction {
        self.guards.push(Condition { key: lock.state.key.clone(), test: Test::Granted(lock.check().unwrap_or(0)) });
        self
    }

    /// Like [`Transaction::while_holding`], for the grant of any lock or election that has this fencing token.
    pub fn while_granted(mut self, keys: &AgreedKeys, key: &[u8], fence: u64) -> Transaction {
        self.guards.push(Condition { key: keys.key(key), test: Test::Granted(fence) });
        self
    }

    pub fn put(self, key: &[u8], value: &[u8]) -> Transaction {
        self.write(AgreedWrite::new(key, Some(value)))
    }

    pub fn delete(self, key: &[u8]) -> Transaction {
        self.write(AgreedWrite::new(key, None))
    }

    /// Adds a write that may have an expected version or a lifetime.
    pub fn write(mut self, AgreedWrite { key, value, if_version, lifetime }: AgreedWrite<'_>) -> Transaction {
        let expiry = match lifetime {
            Lifetime::Forever => None,
            Lifetime::Ephemeral => Some(Expiry::Session),
            Lifetime::Ttl(ttl) => Some(Expiry::AfterMs(millis(ttl))),
        };
        self.writes.push(Write { key: key.into(), expected: if_version, value: value.map(Bytes::from), expiry });
        self
    }

    fn check(&self) -> Result<()> {
        for Write { key, value, expiry, .. } in &self.writes {
            let cause = match (value, expiry) {
                (None, Some(_)) => "a deletion cannot have a lifetime",
                (_, Some(Expiry::AfterMs(0))) => "expected a TTL above 0",
                _ => continue,
            };
            return Err(Error::new(
                Code::Invalid,
                format!("key {:?}: {cause}; nothing was written", String::from_utf8_lossy(key)),
            ));
        }
        if self.guards.iter().any(|guard| guard.test == Test::Granted(0)) {
            Err(self.refusal(Answer::Lost))
        } else {
            Ok(())
        }
    }

    fn refusal(&self, answer: Answer) -> Error {
        if let Answer::Changed { at, version } = answer
            && let Some(at) = (at as usize).checked_sub(self.writes.len())
            && let Some(Condition { key, .. }) = self.conditions.get(at)
        {
            let key = String::from_utf8_lossy(key);
            let text =
                format!("condition {at} is false for key {key:?}, which has version {version}; nothing was written");
            return Error::new(Code::Changed, text);
        }
        if answer == Answer::Lost {
            let locks: Vec<String> = self.guards.iter().map(|guard| describe_lock(&guard.key)).collect();
            return Error::new(
                Code::Lost,
                format!("{} is not held under this grant; nothing was written", locks.join(" or ")),
            );
        }
        refused(answer)
    }
}

impl AgreedKeys {
    /// Applies a transaction atomically. Returns the store's revision, which is the new version of the last key.
    ///
    /// # Errors
    ///
    /// Those of [`AgreedKeys::write`], where conditions count towards the size. Nothing was written after these:
    ///
    /// - `E_CHANGED`: a condition is false.
    /// - `E_LOST`: a required grant has ended.
    /// - `E_INVALID`: a TTL is 0, or a deletion has a lifetime.
    /// - `E_UNSUPPORTED`: a voter runs a release without conditions and lifetimes.
    pub fn transact(&self, transaction: Transaction, wait: Wait) -> Result<u64> {
        self.node().block_on(self.transact_task(transaction, wait))
    }

    #[doc(hidden)]
    pub async fn transact_task(&self, transaction: Transaction, wait: Wait) -> Result<u64> {
        self.node().check()?;
        transaction.check()?;
        let Transaction { conditions, writes, guards } = &transaction;
        if writes.iter().any(|write| write.expiry == Some(Expiry::Session)) {
            self.node().mark_process();
        }
        let writes = writes.iter().map(|write| Write { key: self.key(&write.key), ..write.clone() }).collect();
        let conditions = conditions
            .iter()
            .map(|Condition { key, test }| Condition { key: self.key(key), test: test.clone() })
            .chain(guards.iter().cloned())
            .collect();
        match submit(self.node(), wait, |engine, now, out| engine.transact(now, conditions, writes, out).map(Some))
            .await?
        {
            Some(Answer::Written(version)) => Ok(version),
            Some(answer) => Err(transaction.refusal(answer)),
            None => Ok(0),
        }
    }
}
