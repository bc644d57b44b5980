//! The requests that tools send, as JSON: `{"do":"members"}`. Later versions may add requests and fields. A node
//! answers an unknown request with `E_UNSUPPORTED`, and ignores unknown fields.

use std::collections::BTreeMap;

use crate::admin::catalog::DataName;
use bruit_proto::log::selection::Selection;
use bruit_proto::replication::version_vector::Dot;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Request {
    // --- looking ---
    /// One item: the identity and state of this node.
    Info {},
    /// An item for each member. `about`: also what this node knows of its dealings with them.
    Members {
        #[serde(default)]
        about: bool,
    },
    /// One item with all counters.
    Stats {},
    /// One item with all options, without keys and passwords.
    Options {},
    /// Events as they happen, of these kinds or of all, and messages under these topics.
    Events {
        #[serde(default)]
        kinds: Vec<String>,
        #[serde(default)]
        topics: Vec<String>,
    },
    /// One item: how long a member takes to answer.
    Ping {
        member: String,
        timeout_ms: u64,
    },
    /// Suspicions that this node remembers, against one member or all, the oldest first.
    Suspicions {
        member: Option<String>,
    },
    /// An item for each member, with the numbers of its keys.
    Keys {},

    /// One item: liveness, readiness and the findings.
    Health {},

    // --- shared data ---
    /// An item for each collection, log and cache that this member has open, and on a voter for each namespace.
    Catalog {},
    /// An item for each entry of an open collection under this prefix, or for this key of a cache.
    Read {
        data: DataName,
        prefix: String,
    },
    MapGet {
        map: String,
        key: String,
    },
    /// An item for each key with that prefix, and then for each change, if `follow` is set.
    MapList {
        map: String,
        #[serde(default)]
        prefix: String,
        #[serde(default)]
        follow: bool,
    },
    /// The data are the value.
    MapPut {
        map: String,
        key: String,
        life_ms: Option<u64>,
    },
    MapDelete {
        map: String,
        key: String,
    },
    /// `new`: only events that are written from now on.
    LogRead {
        log: String,
        #[serde(default)]
        prefix: String,
        #[serde(default)]
        follow: bool,
        #[serde(default)]
        new: bool,
    },
    /// The data are those of the event.
    LogAppend {
        log: String,
        #[serde(default)]
        topic: String,
    },
    Log {
        log: String,
        call: LogCall,
    },
    /// An item for each agreed key under a name. Its holders are those of the lock, or the leader of the election.
    Agreed {
        name: String,
    },
    /// Holds a lock until the tool ends the question. An item comes when the lock is granted, and with each renewal:
    /// the fence, and how long the lease lasts. `wait_ms`: how long to wait for it; without it, indefinitely.
    Lock {
        name: String,
        wait_ms: Option<u64>,
    },

    // --- changing ---
    /// The data are those of the message.
    Send {
        to: String,
        topic: String,
        #[serde(default)]
        receipt: bool,
        timeout_ms: u64,
    },
    /// Sends a request. One item, with the reply as data.
    Ask {
        to: String,
        topic: String,
        timeout_ms: u64,
    },
    Broadcast {
        topic: String,
        timeout_ms: u64,
    },
    /// An item for each answer and acknowledgement.
    Query {
        topic: String,
        #[serde(default)]
        names: Vec<String>,
        #[serde(default)]
        tags: Vec<String>,
        timeout_ms: Option<u64>,
        #[serde(default)]
        acks: bool,
        #[serde(default)]
        relay: usize,
    },
    /// Changes this member's metadata.
    Tags {
        #[serde(default)]
        set: BTreeMap<String, String>,
        #[serde(default)]
        delete: Vec<String>,
    },
    /// Changes the keys of all members. The data are the key, 32 bytes, or its ID, 8 bytes.
    ChangeKeys {
        change: KeyChange,
    },
    /// One item: how many contacts have answered.
    Join {
        contacts: Vec<String>,
        timeout_ms: u64,
    },
    Leave {
        timeout_ms: u64,
    },
    Forget {
        member: String,
    },

    /// `timeout_ms` limits the wait for the voters, not the transfer of the response.
    Consensus {
        call: ConsensusCall,
        timeout_ms: u64,
    },

    /// `timeout_ms` limits the wait until an edit of the catalog is committed.
    Stores {
        call: StoresCall,
        timeout_ms: u64,
    },

    /// The data are a revocation, as text.
    Revoke {},
    /// One item: the public key of a member's identity.
    Identity {
        member: String,
    },
    /// Items whose data are the digests of this member's unsigned values and events, and an item for each `problem`.
    Baseline {},
    /// The data are the tool's credential. One item with a `token` for later requests, and the node's credential as
    /// data. Without data, the item may name the node's `identity` file.
    Authenticate {},
    /// Asks another member, and passes its answer on.
    Relay {
        member: String,
        request: Box<Request>,
    },
}

/// A request about the declared stores.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StoresCall {
    /// One item: the `stores`, whether they are `changing`, and their `items`.
    List {},
    /// Starts a change to these stores.
    Set {
        stores: Vec<String>,
        reset: bool,
    },
    Retain {
        log: String,
        options: Vec<(String, String)>,
    },
    /// `item`: as `List` names it.
    Delete {
        item: String,
    },
}

/// A request about a log that release 0.1.1 does not know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LogCall {
    /// As `LogRead`.
    Select {
        selection: Selection,
        follow: bool,
    },
    Get {
        id: Dot,
    },
    /// As `LogAppend`.
    AppendOnce {
        topic: String,
        key: String,
    },
    Stats {},
    /// An item for each named reader and each group.
    Readers {},
    Purge {},
}

/// A request that goes to the voters. `name` is a namespace of agreed keys. All reads are linearizable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ConsensusCall {
    /// One item, with the value as data.
    Get {
        name: String,
        key: String,
    },
    /// Only a voter answers: an item for each key in key order, and a last one with the `revision`.
    List {
        name: String,
        prefix: String,
        after: Option<String>,
        count: Option<usize>,
    },
    /// The data are the value. One item, with the new version.
    Put {
        name: String,
        key: String,
        if_version: Option<u64>,
        ttl_ms: Option<u64>,
    },
    Delete {
        name: String,
        key: String,
        if_version: Option<u64>,
    },
    /// An item for each change or gap after the revision `since`, or from now on.
    Watch {
        name: String,
        prefix: String,
        since: Option<u64>,
    },
    /// An item for each lock, semaphore and election, in one namespace or in all.
    Claims {
        name: Option<String>,
    },
    SetVoters {
        voters: Vec<String>,
    },
    ResetVoters {
        voters: Vec<String>,
    },
    /// Only a voter answers: items whose data form a snapshot file, and a last one with the `revision`.
    Snapshot {},
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyChange {
    Install,
    Use,
    Remove,
}

impl Request {
    /// Whether it does more than look.
    pub fn changes(&self) -> bool {
        use Request::*;
        match self {
            Info {} | Members { .. } | Stats {} | Options {} | Events { .. } | Ping { .. } | Suspicions { .. } => false,
            Keys {} | MapGet { .. } | MapList { .. } | LogRead { .. } | Agreed { .. } => false,
            MapPut { .. } | MapDelete { .. } | LogAppend { .. } | Lock { .. } => true,
            Send { .. } | Ask { .. } | Broadcast { .. } | Query { .. } | Tags { .. } => true,
            ChangeKeys { .. } | Forget { .. } | Revoke {} | Join { .. } | Leave { .. } => true,
            Health {} | Catalog {} | Read { .. } => false,
            Identity { .. } | Baseline {} | Authenticate {} => false,
            Log { call, .. } => matches!(call, LogCall::AppendOnce { .. } | LogCall::Purge {}),
            Consensus { call, .. } => call.changes(),
            Stores { call, .. } => *call != StoresCall::List {},
            Relay { request, .. } => request.changes(),
        }
    }

    pub(super) fn is_about_data(&self) -> bool {
        use Request::*;
        matches!(
            self,
            MapGet { .. }
                | MapList { .. }
                | MapPut { .. }
                | MapDelete { .. }
                | LogRead { .. }
                | LogAppend { .. }
                | Log { .. }
                | Agreed { .. }
                | Lock { .. }
        )
    }
}

impl ConsensusCall {
    fn changes(&self) -> bool {
        use ConsensusCall::*;
        match self {
            Get { .. } | List { .. } | Watch { .. } | Claims { .. } | Snapshot {} => false,
            Put { .. } | Delete { .. } | SetVoters { .. } | ResetVoters { .. } => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_questions_and_unknown_fields_are_read() {
        let read = |text| serde_json::from_str::<Request>(text);
        assert_eq!(read(r#"{"do":"members"}"#).unwrap(), Request::Members { about: false });
        assert_eq!(read(r#"{"do":"info","later":[1]}"#).unwrap(), Request::Info {});
        assert!(read(r#"{"do":"dance"}"#).unwrap_err().to_string().contains("unknown variant `dance`"));
    }

    #[test]
    fn a_relayed_question_changes_as_much_as_the_question() {
        let relayed = |request| Request::Relay { member: "b".into(), request: Box::new(request) };
        assert!(!relayed(Request::Info {}).changes());
        let forget = relayed(Request::Forget { member: "c".into() });
        assert!(forget.changes());
        let text = serde_json::to_string(&forget).unwrap();
        assert_eq!(text, r#"{"do":"relay","member":"b","request":{"do":"forget","member":"c"}}"#);
        assert_eq!(serde_json::from_str::<Request>(&text).unwrap(), forget);
    }
}
