//! The queries and responses of multicast DNS (RFC 6762) and service discovery (RFC 6763).

use std::io;
use std::net::{IpAddr, SocketAddr};

use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message_builder::{QuestionBuilder, RecordSectionBuilder};
use domain::base::{Message, MessageBuilder, Name, Rtype, ToName, TreeCompressor, UnknownRecordData};
use domain::rdata::{A, Aaaa, Ptr, Srv, Txt};

use super::{LIFETIME, MEMBERS_MAX};

/// The longest TTL for a simple resolver (§6.7).
const SIMPLE_LIFETIME: u32 = 10;

/// How many questions of a simple resolver are repeated. It usually has one.
const QUESTIONS_MAX: usize = 4;

type Target = TreeCompressor<Vec<u8>>;

pub struct Names {
    /// The list of all services (RFC 6763 §9).
    catalog: Name<Vec<u8>>,
    service: Name<Vec<u8>>,
    /// This node among those of the service.
    pub own: Name<Vec<u8>>,
    host: Name<Vec<u8>>,
}

/// A set of this node's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Records(u8);

impl Records {
    pub const NONE: Records = Records(0);
    /// The PTR records from the list of services to the service, and from there to this node.
    const SERVICE: Records = Records(1);
    pub const INSTANCE: Records = Records(2);
    /// SRV and TXT.
    const DETAILS: Records = Records(4);
    const ADDRESSES: Records = Records(8);

    pub fn and(self, other: Records) -> Records {
        Records(self.0 | other.0)
    }

    fn has(self, other: Records) -> bool {
        self.0 & other.0 != 0
    }

    /// What the querier would ask for next (RFC 6763 §12).
    fn additional(self) -> Records {
        let details = if self.has(Records::INSTANCE) { Records::DETAILS } else { Records::NONE };
        let addresses = if self.and(details).has(Records::DETAILS) { Records::ADDRESSES } else { Records::NONE };
        Records(details.and(addresses).0 & !self.0)
    }
}

/// What a message is about.
#[derive(Debug, PartialEq, Eq)]
pub enum Read {
    Nothing,
    /// A query for these records, which the querier does not know.
    Question(Records),
    /// Other members: each with its name on the link, its port, and how many seconds that is valid.
    Members(Vec<(String, u16, u32)>),
}

impl Names {
    pub fn new(name: &str, own: u64) -> io::Result<Names> {
        let parse = |text: String| text.parse::<Name<Vec<u8>>>().map_err(|e| io::Error::other(e.to_string()));
        Ok(Names {
            catalog: parse("_services._dns-sd._udp.local".into())?,
            service: parse(format!("_{name}._udp.local"))?,
            own: parse(format!("{own:016x}._{name}._udp.local"))?,
            host: parse(format!("{own:016x}.local"))?,
        })
    }

    /// Asks for members. Those that are known do not answer.
    pub fn question<'a>(&self, known: impl Iterator<Item = &'a str>) -> Vec<u8> {
        let builder = MessageBuilder::from_target(TreeCompressor::new(Vec::new())).expect("a Vec can grow");
        let mut message = builder.question();
        message.push((&self.service, Rtype::PTR)).expect("a Vec can grow");
        let mut message = message.answer();
        for name in known.filter_map(|name| name.parse::<Name<Vec<u8>>>().ok()) {
            message.push((&self.service, LIFETIME, Ptr::new(name))).expect("a Vec can grow");
        }
        message.finish().into_target()
    }

    /// A multicast response of this node, which listens at `faces`.
    pub fn answer(&self, records: Records, faces: &[SocketAddr], lifetime: u32) -> Vec<u8> {
        // §10.2: the top bit of the class says that these are all records with this name.
        self.finish(response(0), records, faces, (Class::from_int(0x8001), lifetime))
    }

    /// The response to a simple resolver, which repeats its ID and its question (§6.7).
    pub fn answer_simple(&self, bytes: &[u8], faces: &[SocketAddr]) -> Option<Vec<u8>> {
        let (Read::Question(records), query) = (self.read(bytes), Message::from_octets(bytes).ok()?) else {
            return None;
        };
        let mut message = response(query.header().id());
        query.question().flatten().take(QUESTIONS_MAX).try_for_each(|question| message.push(question)).ok()?;
        Some(self.finish(message, records, faces, (Class::IN, SIMPLE_LIFETIME)))
    }

    fn finish(
        &self,
        message: QuestionBuilder<Target>,
        records: Records,
        faces: &[SocketAddr],
        style: (Class, u32),
    ) -> Vec<u8> {
        let mut message = message.answer();
        self.push(&mut message, records, faces, style).expect("a Vec can grow");
        let mut message = message.additional();
        self.push(&mut message, records.additional(), faces, style).expect("a Vec can grow");
        if records.has(Records::ADDRESSES) {
            // §6.1: an NSEC record lists the types that exist, so that nobody waits for the other address family.
            let a = if faces.iter().any(SocketAddr::is_ipv4) { 0x40 } else { 0 };
            let types: &[u8] = if faces.iter().any(SocketAddr::is_ipv6) { &[0, 4, a, 0, 0, 0x08] } else { &[0, 1, a] };
            let data = UnknownRecordData::from_octets(Rtype::NSEC, [self.host.as_slice(), types].concat());
            message.push((&self.host, style.0, style.1, data.expect("it is short"))).expect("a Vec can grow");
        }
        message.finish().into_target()
    }

    fn push(
        &self,
        to: &mut impl RecordSectionBuilder<Target>,
        records: Records,
        faces: &[SocketAddr],
        (unique, ttl): (Class, u32),
    ) -> Option<()> {
        if records.has(Records::SERVICE) {
            to.push((&self.catalog, ttl, Ptr::new(&self.service))).ok()?;
        }
        if records.has(Records::INSTANCE) {
            to.push((&self.service, ttl, Ptr::new(&self.own))).ok()?;
        }
        if records.has(Records::DETAILS) {
            let port = faces.first().map_or(0, SocketAddr::port);
            to.push((&self.own, unique, ttl, Srv::new(0, 0, port, &self.host))).ok()?;
            to.push((&self.own, unique, ttl, Txt::from_octets(&[0][..]).ok()?)).ok()?;
        }
        faces.iter().filter(|_| records.has(Records::ADDRESSES)).try_for_each(|face| match face.ip() {
            IpAddr::V4(ip) => to.push((&self.host, unique, ttl, A::new(ip))).ok(),
            IpAddr::V6(ip) => to.push((&self.host, unique, ttl, Aaaa::new(ip))).ok(),
        })
    }

    pub fn read(&self, bytes: &[u8]) -> Read {
        self.parse(bytes).unwrap_or(Read::Nothing)
    }

    /// `None`: the message is damaged.
    fn parse(&self, bytes: &[u8]) -> Option<Read> {
        let message = Message::from_octets(bytes).ok()?;
        // §18.3 and §18.11.
        (message.header().opcode() == Opcode::QUERY && message.header().rcode() == Rcode::NOERROR).then_some(())?;
        if message.header().qr() {
            let mut members = Vec::new();
            for section in [message.answer().ok()?, message.additional().ok()?] {
                for record in section.limit_to::<Srv<_>>().flatten().take(MEMBERS_MAX) {
                    let (name, port) = (record.owner(), record.data().port());
                    if name.ends_with(&self.service) && !name.name_eq(&self.own) && port > 0 {
                        members.push((name.to_string().to_ascii_lowercase(), port, record.ttl().as_secs()));
                    }
                }
            }
            return Some(if members.is_empty() { Read::Nothing } else { Read::Members(members) });
        }
        // §7.1: a known answer counts while it has half of its TTL.
        let known = message.answer().ok()?.limit_to::<Ptr<_>>().flatten();
        let known = Vec::from_iter(known.filter(|record| record.ttl().as_secs() >= LIFETIME / 2));
        let [knows_service, knows_own] =
            [&self.service, &self.own].map(|name| known.iter().any(|record| record.data().ptrdname().name_eq(name)));
        let wanted = message.question().flatten().fold(Records::NONE, |wanted, question| {
            let (name, is_pointer) = (question.qname(), matches!(question.qtype(), Rtype::PTR | Rtype::ANY));
            wanted.and(match () {
                _ if is_pointer && name.name_eq(&self.catalog) && !knows_service => Records::SERVICE,
                _ if is_pointer && name.name_eq(&self.service) && !knows_own => Records::INSTANCE,
                _ if name.name_eq(&self.own) => Records::DETAILS,
                _ if name.name_eq(&self.host) => Records::ADDRESSES,
                _ => Records::NONE,
            })
        });
        Some(if wanted == Records::NONE { Read::Nothing } else { Read::Question(wanted) })
    }
}

fn response(id: u16) -> QuestionBuilder<Target> {
    let mut builder = MessageBuilder::from_target(TreeCompressor::new(Vec::new())).expect("a Vec can grow");
    builder.header_mut().set_id(id);
    builder.header_mut().set_qr(true);
    builder.header_mut().set_aa(true);
    builder.question()
}

/// For `fuzz/`: any bytes as a message on the link. The next question lists the members in it.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    let names = Names::new("shop", 1).expect("it is valid");
    names.answer_simple(bytes, &[]);
    if let Read::Members(members) = names.read(bytes) {
        let question = names.question(members.iter().map(|(name, ..)| name.as_str()).take(super::LISTED_MAX));
        assert_eq!(names.read(&question), Read::Question(Records::INSTANCE));
    }
}

#[cfg(test)]
mod tests {
    use super::super::{LISTED_MAX, Link};
    use super::*;
    use proptest::prelude::*;

    fn faces() -> Vec<SocketAddr> {
        vec!["10.0.0.7:7000".parse().unwrap(), "[fd00::7]:7000".parse().unwrap()]
    }

    #[test]
    fn members_with_the_same_name_understand_each_other() {
        let [a, b, other] = ["shop", "shop", "bank"].map(|name| Link::new(name).unwrap().names);
        let own = b.own.to_string();
        assert_eq!(a.read(&b.answer(Records::INSTANCE, &faces(), 120)), Read::Members(vec![(own.clone(), 7000, 120)]));
        assert_eq!(a.read(&b.answer(Records::INSTANCE, &faces(), 0)), Read::Members(vec![(own.clone(), 7000, 0)]));
        assert_eq!(b.read(&b.answer(Records::INSTANCE, &faces(), 120)), Read::Nothing, "its own");
        assert_eq!(other.read(&b.answer(Records::INSTANCE, &faces(), 120)), Read::Nothing);
        assert_eq!(b.read(&a.question([].into_iter())), Read::Question(Records::INSTANCE));
        assert_eq!(other.read(&a.question([].into_iter())), Read::Nothing);
        assert_eq!(b.read(&a.question([&*own].into_iter())), Read::Nothing, "a is known");
        let many: Vec<String> = (0..LISTED_MAX).map(|i| format!("{i:016x}._shop._udp.local")).collect();
        assert!(a.question(many.iter().map(String::as_str)).len() < 1400, "it fits into a datagram");
    }

    #[test]
    fn a_simple_resolver_gets_each_record_that_it_does_not_know_well() {
        let names = Names::new("shop", 1).unwrap();
        for (name, kind) in [
            (&names.catalog, Rtype::PTR),
            (&names.service, Rtype::PTR),
            (&names.own, Rtype::SRV),
            (&names.own, Rtype::TXT),
            (&names.host, Rtype::AAAA),
        ] {
            let mut query = MessageBuilder::new_vec().question();
            query.header_mut().set_id(7);
            query.push((name, kind)).unwrap();
            let mut query = query.answer();
            query.push((&names.service, 59, Ptr::new(&names.own))).unwrap();
            let query = query.into_message();
            let response = Message::from_octets(names.answer_simple(query.as_slice(), &faces()).unwrap()).unwrap();
            let record = response.answer().unwrap().flatten().find(|record| record.rtype() == kind).unwrap();
            assert!(response.is_answer(&query) && record.owner().name_eq(name));
            assert_eq!((record.class(), record.ttl().as_secs()), (Class::IN, 10));
        }
    }

    proptest! {
        #[test]
        fn no_message_panics(
            bytes in prop::collection::vec(any::<u8>(), 0..300),
            changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..8),
        ) {
            let names = Link::new("shop").unwrap().names;
            names.read(&bytes);
            for mut message in [names.answer(Records::INSTANCE, &faces(), 120), names.question([].into_iter())] {
                for (at, byte) in &changes {
                    let at = at.index(message.len());
                    message[at] = *byte;
                }
                names.read(&message);
            }
        }
    }
}
