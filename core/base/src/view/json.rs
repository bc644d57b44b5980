//! Serde support for members, views and events.
//!
//! ```
//! # use bruit_base::view::{Member, View};
//! let text = r#"{"view":7,"local":"a","members":[{"name":"a","state":"alive","address":"10.0.0.1:18946","epoch":3,"run":5,
//!     "incarnation":0,"protocol":1,"app_version":0,"meta":{"role":"db"},"is_local":true,"is_neighbour":false,
//!     "rtt":null,"state_age":12.5}]}"#;
//! let view: View = serde_json::from_str(text)?;
//! assert!(view.local().has("role=db"));
//! assert_eq!(serde_json::to_string(&view)?, text.replace("\n    ", ""));
//! # Ok::<(), serde_json::Error>(())
//! ```
//!
//! Instants are meaningless on another machine, so a view serializes ages instead. A [`Member`] alone has none, and is
//! deserialized as if it had always been in its state. A metadata value that is not UTF-8 is serialized as a list of
//! bytes.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::de::Error;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Event, EventKind, Member, MemberState, View, changed};
use crate::id::{Epoch, Incarnation, NodeName, RunId};
use crate::sorted::sort_by;
use crate::time::{Duration, Instant};

/// A member, with the per-member data that its view adds.
#[derive(Clone, Debug)]
pub struct Listed {
    pub member: Arc<Member>,
    /// The round-trip time, if known.
    pub rtt: Option<Duration>,
    /// How long the member had been in its state, if known.
    pub state_age: Option<Duration>,
}

#[derive(Serialize, Deserialize)]
struct MemberKeys {
    name: String,
    state: MemberState,
    address: String,
    #[serde(default)]
    epoch: u64,
    run: u64,
    #[serde(default)]
    incarnation: u64,
    #[serde(default)]
    protocol: u32,
    #[serde(default)]
    app_version: u32,
    #[serde(default)]
    meta: BTreeMap<String, Value>,
    #[serde(default)]
    is_local: bool,
    #[serde(default)]
    is_neighbour: bool,
    /// In seconds, like `state_age`.
    #[serde(default)]
    rtt: Option<f64>,
    #[serde(default)]
    state_age: Option<f64>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Value {
    Text(String),
    Bytes(Vec<u8>),
}

#[derive(Serialize, Deserialize)]
struct ViewKeys {
    view: u64,
    local: String,
    members: Vec<Listed>,
}

impl Serialize for MemberState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.name().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for MemberState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<MemberState, D::Error> {
        let text = String::deserialize(deserializer)?;
        let known = MemberState::ALL.iter().find(|state| state.name() == text);
        known.copied().ok_or_else(|| D::Error::custom(format!("state {text:?}: expected alive, suspect, dead or left")))
    }
}

impl Serialize for Listed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Member {
            name, state, address, epoch, run, incarnation, protocol, app_version, is_local, is_neighbour, ..
        } = &*self.member;
        let value = |bytes: &[u8]| match core::str::from_utf8(bytes) {
            Ok(text) => Value::Text(text.to_owned()),
            Err(_) => Value::Bytes(bytes.to_owned()),
        };
        let keys = MemberKeys {
            name: name.to_string(),
            state: *state,
            address: address.to_string(),
            epoch: epoch.0,
            run: run.get(),
            incarnation: incarnation.0,
            protocol: *protocol,
            app_version: *app_version,
            meta: self.member.meta.iter().map(|(key, bytes)| (key.to_string(), value(bytes))).collect(),
            is_local: *is_local,
            is_neighbour: *is_neighbour,
            rtt: self.rtt.map(|rtt| rtt.as_secs_f64()),
            state_age: self.state_age.map(|age| age.as_secs_f64()),
        };
        keys.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Listed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Listed, D::Error> {
        let keys = MemberKeys::deserialize(deserializer)?;
        let seconds = |key: &str, seconds: Option<f64>| {
            let wrong = |e| D::Error::custom(format!("{key}: {e}"));
            seconds.map(|seconds| Duration::try_from_secs_f64(seconds).map_err(wrong)).transpose()
        };
        let bytes = |value| match value {
            Value::Text(text) => text.into_bytes(),
            Value::Bytes(bytes) => bytes,
        };
        let member = Member {
            name: NodeName::new(&keys.name).map_err(|e| D::Error::custom(e.text))?,
            state: keys.state,
            address: keys
                .address
                .parse()
                .map_err(|_| D::Error::custom(format!("address {:?}: expected ip:port", keys.address)))?,
            epoch: Epoch(keys.epoch),
            run: RunId::new(keys.run).ok_or_else(|| D::Error::custom("run = 0: expected 1 or more"))?,
            incarnation: Incarnation(keys.incarnation),
            since: Instant::ZERO,
            protocol: keys.protocol,
            app_version: keys.app_version,
            meta: Arc::new(keys.meta.into_iter().map(|(key, value)| (key.into(), bytes(value).into())).collect()),
            is_local: keys.is_local,
            is_neighbour: keys.is_neighbour,
        };
        let (rtt, state_age) = (seconds("rtt", keys.rtt)?, seconds("state_age", keys.state_age)?);
        Ok(Listed { member: Arc::new(member), rtt, state_age })
    }
}

impl Serialize for Member {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Listed { member: Arc::new(self.clone()), rtt: None, state_age: None }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Member {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Member, D::Error> {
        Listed::deserialize(deserializer).map(|listed| Arc::unwrap_or_clone(listed.member))
    }
}

impl View {
    /// Returns the member at index `at`, with its round-trip time and state age.
    pub fn listed(&self, at: usize) -> Listed {
        let member = self.members[at].clone();
        let rtt = self.rtt.get(at).copied().filter(|rtt| !rtt.is_zero());
        Listed { rtt, state_age: Some(self.taken.since(member.since)), member }
    }
}

impl Serialize for View {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let members = (0..self.members.len()).map(|at| self.listed(at)).collect();
        ViewKeys { view: self.version, local: self.local().name.to_string(), members }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for View {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<View, D::Error> {
        let ViewKeys { view: version, local, mut members } = ViewKeys::deserialize(deserializer)?;
        sort_by(&mut members, |a, b| a.member.name.cmp(&b.member.name));
        if let Some(pair) = members.windows(2).find(|pair| pair[0].member.name == pair[1].member.name) {
            return Err(D::Error::custom(format!("two members are called {:?}", pair[0].member.name)));
        }
        let Some(place) = members.iter().position(|listed| *listed.member.name == *local) else {
            return Err(D::Error::custom(format!("local is {local:?}: expected the name of a member")));
        };
        let oldest = members.iter().filter_map(|listed| listed.state_age).max().unwrap_or_default();
        let taken = Instant::ZERO + oldest;
        let rtt = members.iter().map(|listed| listed.rtt.unwrap_or_default()).collect();
        let since = |listed: Listed| {
            let since = taken - listed.state_age.unwrap_or_default();
            Arc::new(Member { since, ..Arc::unwrap_or_clone(listed.member) })
        };
        Ok(View { version, taken, members: members.into_iter().map(since).collect(), rtt, local: place })
    }
}

/// Serializes the fields that apply to the event's kind, under their Python names.
impl Serialize for Event {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (id, count, is_well) = (&self.id, &self.count, &(self.status == 0));
        let (member, text) = (self.member.as_deref(), self.text.as_deref().unwrap_or_default());
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("kind", self.kind.name())?;
        match self.kind {
            EventKind::Join
            | EventKind::Update
            | EventKind::Suspect
            | EventKind::Alive
            | EventKind::Dead
            | EventKind::Left
            | EventKind::Forgotten => {
                let names = changed::NAMES.iter().filter(|(bit, _)| self.changed & bit != 0);
                fields.serialize_entry("member", &member)?;
                fields.serialize_entry("before", &self.before.as_deref())?;
                fields.serialize_entry("changed", &names.map(|(_, name)| *name).collect::<Vec<_>>())?;
            }
            EventKind::Conflict => {
                fields.serialize_entry("member", &member)?;
                fields.serialize_entry("text", text)?;
            }
            EventKind::Settled => {}
            EventKind::Joined => {
                fields.serialize_entry("answered", count)?;
                fields.serialize_entry("id", id)?;
                fields.serialize_entry("text", text)?;
            }
            EventKind::LeaveDone => fields.serialize_entry("told", is_well)?,
            EventKind::Overflow => fields.serialize_entry("count", count)?,
            EventKind::Warning | EventKind::Fatal => fields.serialize_entry("text", text)?,
            EventKind::Receipt => {
                fields.serialize_entry("id", id)?;
                fields.serialize_entry("arrived", is_well)?;
                fields.serialize_entry("member", &member)?;
            }
            EventKind::Gap => {
                fields.serialize_entry("member", &member)?;
                fields.serialize_entry("first", id)?;
                fields.serialize_entry("count", count)?;
            }
            EventKind::Writable => fields.serialize_entry("member", &member)?,
        }
        fields.serialize_entry("view", &self.view)?;
        fields.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn member(name: &str, rng: &mut Rng) -> Arc<Member> {
        let meta = [("role", &b"db"[..]), ("raw", &[0xff, 0]), ("empty", b"")];
        Arc::new(Member {
            name: NodeName::new(name).unwrap(),
            state: MemberState::ALL[rng.index(4)],
            address: "[fe80::1]:7".parse().unwrap(),
            epoch: Epoch(rng.next_u64()),
            run: RunId::new(u64::MAX).unwrap(),
            incarnation: Incarnation(9),
            since: Instant::from_nanos(rng.below(1 << 40)),
            protocol: 1,
            app_version: 2,
            meta: Arc::new(meta.into_iter().map(|(key, value)| (key.into(), value.into())).collect()),
            is_local: name == "b",
            is_neighbour: true,
        })
    }

    fn fields(m: &Member) -> String {
        format!("{:?}", Member { since: Instant::ZERO, ..m.clone() })
    }

    #[test]
    fn a_view_is_the_same_after_its_way_through_json() {
        let mut rng = Rng::new(1);
        let members = ["a", "b", "ö \"c\""].map(|name| member(name, &mut rng));
        let rtt = [0, 1_500_000, 7].map(Duration::from_nanos).to_vec();
        let view = View { version: 9, taken: Instant::from_nanos(1 << 41), members: members.into(), rtt, local: 1 };
        let text = serde_json::to_string(&view).unwrap();
        let read: View = serde_json::from_str(&text).unwrap();
        assert_eq!((read.version, read.local, &read.rtt), (view.version, view.local, &view.rtt));
        for (now, before) in read.members.iter().zip(&*view.members) {
            assert_eq!(fields(now), fields(before));
            assert_eq!(read.taken.since(now.since), view.taken.since(before.since));
        }
        let alone: Member = serde_json::from_str(&serde_json::to_string(view.local()).unwrap()).unwrap();
        assert_eq!(fields(&alone), fields(view.local()));
    }

    /// python/tests/test_events.py expects the same texts.
    #[test]
    fn an_event_has_the_fields_of_its_kind() {
        let text = |event: Event| serde_json::to_string(&event).unwrap();
        assert_eq!(text(Event::new(EventKind::Settled, 3)), r#"{"kind":"SETTLED","view":3}"#);
        let gap = Event { id: 7, count: 2, ..Event::new(EventKind::Gap, 3) };
        assert_eq!(text(gap), r#"{"kind":"GAP","member":null,"first":7,"count":2,"view":3}"#);
        let member = member("a", &mut Rng::new(1));
        let changed = changed::STATE | changed::META;
        let event = Event { member: Some(member.clone()), changed, ..Event::new(EventKind::Join, 3) };
        let member = serde_json::to_string(&*member).unwrap();
        let expected =
            format!(r#"{{"kind":"JOIN","member":{member},"before":null,"changed":["STATE","META"],"view":3}}"#);
        assert_eq!(text(event), expected);
    }

    #[test]
    fn wrong_members_are_refused() {
        let one = r#"{"name":"a","state":"alive","address":"1.2.3.4:5","run":1}"#;
        let view = |local: &str, members: &str| {
            serde_json::from_str::<View>(&format!(r#"{{"view":1,"local":"{local}","members":[{members}]}}"#))
        };
        assert!(view("a", one).unwrap().find("a").is_some());
        for (refused, why) in [
            (view("b", one), "expected the name of a member"),
            (view("a", &format!("{one},{one}")), "two members are called"),
            (view("a", &one.replace("alive", "well")), "expected alive, suspect, dead or left"),
            (view("a", &one.replace(":5", "")), "expected ip:port"),
            (view("a", &one.replace("\"run\":1", "\"run\":0")), "run = 0"),
            (view("a", &one.replace("\"a\"", "\"\"")), "expected 1 to 255 bytes"),
            (view("a", &one.replace("\"run\"", "\"rtt\":-1,\"run\"")), "rtt: "),
        ] {
            let e = refused.unwrap_err().to_string();
            assert!(e.contains(why), "{e}");
        }
    }
}
