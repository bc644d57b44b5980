//! Packets on their way between members and strangers. Somebody on the way alters, repeats and delays them, and writes some
//! of his own.
//!
//! Whatever he does, a member acts at most once on what another one has sealed for it, knows who that was, and keeps few
//! sessions. Some members have identities. One sender has the key, and chooses its flags and handshakes freely.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::LazyLock;

use bruit_core::id::RunId;
use bruit_core::time::{Duration, Instant};
use bruit_core::wire::certificate::Role;
use bruit_core::wire::encryption::{Envelope, HEADER, Handshake, Limits, Sessions, run_key};
use bruit_core::wire::stream::{StreamReader, write_record};

use crate::script::Script;

const LIMITS: Limits = Limits { max_sessions: 3, derive_rate: 20 };
const OTHERS: usize = 6;
const LIAR: usize = OTHERS + 1;

/// The run id and the public key of the member, of the others, and of the liar.
static RUNS: LazyLock<[(RunId, [u8; 32]); LIAR + 1]> = LazyLock::new(|| std::array::from_fn(|i| run_key(&secret(i))));

struct World {
    now: Instant,
    me: Envelope,
    sessions: Sessions,
    others: Vec<(Envelope, Handshake)>,
    /// With the last challenge that it has got.
    liar: (Envelope, u64),
    recorded: Vec<Recorded>,
    /// The numbers of packets on which the member has acted.
    done: BTreeSet<u64>,
    has_keys: bool,
}

struct Recorded {
    bytes: Vec<u8>,
    by: usize,
    is_record: bool,
}

fn run_id(i: usize) -> RunId {
    RUNS[i].0
}

fn secret(i: usize) -> [u8; 32] {
    [i as u8; 32]
}

fn address(i: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, i as u8 + 1], 7000))
}

pub fn run(data: &[u8]) {
    let mut script = Script::new(data);
    if script.below(8) == 0 {
        return records(&mut script);
    }
    let has_keys = script.below(4) > 0;
    let keys: &[[u8; 32]] = if has_keys { &[[7; 32], [8; 32]] } else { &[] };
    let of = |i: usize, keys| {
        let mut envelope = Envelope::new("label", keys, run_id(i), secret(i), LIMITS);
        envelope.use_aes(1400);
        envelope
    };
    // The last one seals with the older key.
    let of_another = |i| if i == OTHERS { of(i, keys.get(1..).unwrap_or_default()) } else { of(i, keys) };
    let me = of(0, keys);
    let mut world = World {
        now: Instant::from_nanos(1_000_000_000),
        sessions: me.sessions(),
        me,
        others: (1..=OTHERS).map(|i| (of_another(i), Handshake::default())).collect(),
        liar: (of(LIAR, keys), 0),
        recorded: Vec::new(),
        done: BTreeSet::new(),
        has_keys,
    };
    (1..3).for_each(|i| world.sessions.set_member(world.now, run_id(i), true));
    [0, 3].into_iter().for_each(|i| world.offer_aes(i));
    if has_keys && script.below(16) == 1 {
        world.begin_pairs();
    }
    for _ in 0..200 {
        if script.is_over() {
            break;
        }
        world.act(&mut script);
        assert!(world.sessions.len() <= LIMITS.max_sessions + LIAR);
    }
}

impl World {
    /// The first record of a link has the offer.
    fn offer_aes(&self, to: usize) {
        let (other, mut record) = (&self.others[to].0, vec![0; HEADER]);
        self.me.seal_record_with(Handshake::new(1, 0), Some(run_id(to + 1)), &mut record);
        other.open_record(&mut other.sessions(), self.now, (address(0), 0), &mut record).expect("it is sealed for it");
    }

    /// The member and two others get identities. The member lists the first one, and the second one has to introduce itself.
    fn begin_pairs(&mut self) {
        let lists = |envelope: &mut Envelope, i: usize| {
            let met = envelope.agree(RUNS[i].0, &RUNS[i].1).expect("the key is that of the run");
            envelope.meet(&met);
            envelope.set_role(met.run, Some(Role::Admin));
        };
        self.me.begin_pairs(secret(0));
        lists(&mut self.me, 1);
        for i in [1, 4] {
            let other = &mut self.others[i - 1].0;
            other.begin_pairs(secret(i));
            lists(other, 0);
        }
    }

    fn act(&mut self, script: &mut Script<'_>) {
        match script.below(12) {
            0..4 => self.send(script),
            4 | 5 => {
                let Some(recorded) = self.recorded.get(script.below(64)) else { return };
                let (mut bytes, by) = (recorded.bytes.clone(), recorded.by);
                let is_altered = script.alter(&mut bytes);
                // The other transport is an alteration as well.
                let as_record = recorded.is_record != (script.below(8) == 0);
                let is_altered = is_altered || as_record != recorded.is_record;
                self.receive(by, as_record, is_altered, bytes);
            }
            6 => {
                let bytes = script.part().to_vec();
                self.receive(script.below(OTHERS), false, true, bytes);
            }
            7 => self.now = self.now + Duration::from_millis(script.number().min(60_000)),
            8 => {
                let (run, is_member) = (run_id(1 + script.below(LIAR)), script.below(2) == 0);
                self.sessions.set_member(self.now, run, is_member);
            }
            9 => self.sessions.forget(self.now, run_id(1 + script.below(LIAR))),
            _ => self.lie(script),
        }
    }

    fn lie(&mut self, script: &mut Script<'_>) {
        let (is_record, choice, counter) = (script.below(4) == 0, script.byte(), script.number());
        let mut body = script.part().to_vec();
        if script.below(2) == 0 {
            // A handshake that answers the challenge, and goes on with any bytes.
            let fields = [&[0; 8][..], &self.liar.1.to_le_bytes(), script.part()].concat();
            body.extend(&fields);
            body.push(fields.len() as u8);
        }
        let mut bytes = self.liar.0.seal_anything(is_record, run_id(0), choice, counter, &body);
        let opened = match is_record {
            true => self.me.open_record(&mut self.sessions, self.now, (address(LIAR), 0), &mut bytes),
            false => self.me.open(&mut self.sessions, self.now, address(LIAR), &mut bytes),
        };
        if let Ok(opened) = opened {
            assert!(opened.from == run_id(LIAR) && body.starts_with(opened.frames));
            self.liar.1 = opened.reply.challenge;
        }
        while let Some(held) = self.sessions.next_held() {
            if let (true, Some(&number)) = (held.run != run_id(LIAR), held.frames.first_chunk()) {
                self.act_on(u64::from_le_bytes(number));
            }
        }
    }

    /// A member seals a packet with a number that no other has.
    fn send(&mut self, script: &mut Script<'_>) {
        let (by, is_record, to) = (script.below(OTHERS), script.below(4) == 0, script.below(8));
        let (other, owed) = &mut self.others[by];
        let mut bytes = vec![0; HEADER];
        bytes.extend((self.recorded.len() as u64).to_le_bytes());
        // Only longer packets are sealed with AES.
        bytes.resize(bytes.len() + script.below(2) * 200, 0);
        let to = if to == 7 { None } else { Some(run_id(to / 6)) };
        let handshake = if script.below(4) > 0 { std::mem::take(owed) } else { Handshake::default() };
        match is_record {
            true => other.seal_record_with(handshake, to, &mut bytes),
            false => other.seal_with(handshake, to, &mut bytes),
        }
        self.recorded.push(Recorded { bytes: bytes.clone(), by, is_record });
        if script.below(4) > 0 {
            self.receive(by, is_record, false, bytes);
        }
    }

    fn receive(&mut self, by: usize, is_record: bool, is_altered: bool, mut bytes: Vec<u8>) {
        let (from, mut acts) = (address(by), Vec::new());
        let opened = match is_record {
            true => self.me.open_record(&mut self.sessions, self.now, (from, 0), &mut bytes),
            false => self.me.open(&mut self.sessions, self.now, from, &mut bytes),
        };
        let Ok(opened) = opened else { return };
        // Without a key anybody can write a valid packet.
        assert!(!is_altered || !self.has_keys, "an altered packet was opened");
        if !is_altered {
            assert_eq!(opened.from, run_id(by + 1));
            self.others[by].1 = Handshake::new(0, opened.reply.challenge);
            // A packet to a stranger may come twice: only a greeting in it counts.
            if let (false, Some(&number)) = (opened.stranger, opened.frames.first_chunk()) {
                acts.push(u64::from_le_bytes(number));
            }
        }
        self.sessions.met.drain(..).for_each(|met| self.me.meet(&met));
        while let Some(held) = self.sessions.next_held() {
            let number = held.frames.first_chunk().filter(|_| held.run != run_id(LIAR));
            acts.extend(number.copied().map(u64::from_le_bytes));
        }
        acts.into_iter().for_each(|number| self.act_on(number));
    }

    fn act_on(&mut self, number: u64) {
        let is_new = self.done.insert(number);
        assert!(is_new || !self.has_keys, "packet {number} was acted on twice");
    }
}

/// Records on a stream, in pieces of any length. The reader hands over the same as if they had come at once.
fn records(script: &mut Script<'_>) {
    let mut stream = Vec::new();
    for _ in 0..script.below(4) {
        write_record(&mut stream, &vec![script.byte(); 34 + script.short()]);
    }
    stream.extend(script.part());
    let mut whole = Vec::new();
    let ended = StreamReader::new().push(&mut stream.clone(), |record| (whole.push(record.to_vec()), true).1);
    let (mut reader, mut pieces, mut rest) = (StreamReader::new(), Vec::new(), &mut stream[..]);
    let mut end = Ok(());
    while end.is_ok() && !rest.is_empty() {
        let (piece, more) = rest.split_at_mut((1 + script.short()).min(rest.len()));
        end = reader.push(piece, |record| (pieces.push(record.to_vec()), true).1);
        rest = more;
    }
    assert!(pieces == whole && end == ended);
}
