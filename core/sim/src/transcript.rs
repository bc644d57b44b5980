//! A run as text: the packets between the nodes, and the events that each node reported to its application.
//!
//! ```text
//!    3.202  b → c      PING 71 · SUSPECT c 0 by 1
//!    3.203  c → b      ACK 71 · ALIVE c 1
//!    3.203  b        ! ALIVE c 1, was suspect
//! ```
//!
//! A line begins with the seconds since the beginning. → is a datagram and ⇒ a stream. `(lost)` means that the packet
//! never arrives. `!` is an event, and `--` is something that happened to the world. Runs and addresses are shown as
//! the name of their node: `c` is its first run and `c/2` its second. The incarnation follows the name. Epochs are in
//! seconds since the world began, as a clock that is right shows them.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::World;
use crate::world::{BIRTH, Happening, Letter};
use bruit_proto::id::RunId;
use bruit_proto::outbox::Via;
use bruit_proto::sorted::SortedMap;
use bruit_proto::time::Instant;
use bruit_proto::view::{Event, EventKind, MemberState, changed};
use bruit_proto::wire::frame::{Frame, Frames};

/// A transcript that is being written.
pub struct Transcript {
    began: Instant,
    lines: Vec<(Instant, Line)>,
    /// The name of each run, and of the last run at each address.
    runs: SortedMap<RunId, String>,
    addresses: SortedMap<SocketAddr, String>,
}

enum Line {
    Happening(Happening),
    Note(String),
}

/// A line of the text.
enum Row {
    Skipped(u32),
    Text(Instant, String),
    Packet { at: Instant, from: String, to: String, what: String },
}

impl Line {
    fn is_idle(&self) -> bool {
        let Line::Happening(Happening::Packet(Letter { frames, lost: false, .. })) = self else { return false };
        let probes = |frame| matches!(frame, Frame::Ping { .. } | Frame::Ack { .. } | Frame::Heartbeats { .. });
        parse(frames).all(probes)
    }
}

impl Transcript {
    /// Records everything that happens in `world` from now on.
    pub fn of(world: &mut World) -> Transcript {
        world.log = Some(Vec::new());
        let mut transcript = Transcript {
            began: world.now().mono,
            lines: Vec::new(),
            runs: SortedMap::new(),
            addresses: SortedMap::new(),
        };
        for i in 0..world.len() {
            transcript.meet(world.name(i), world.run_id(i), world.address(i));
        }
        transcript
    }

    /// Adds a line about something that happened to the world.
    pub fn note(&mut self, world: &mut World, text: &str) {
        self.catch_up(world);
        self.lines.push((world.now().mono, Line::Note(text.to_owned())));
    }

    /// Adds a packet or an event.
    pub fn add(&mut self, world: &World, at: Instant, happening: Happening) {
        if let Happening::Packet(letter) = &happening {
            self.meet(world.name(letter.from), letter.run, letter.addr);
        }
        self.lines.push((at, Line::Happening(happening)));
    }

    /// The text. Unless `all` is set, packets that only probe are counted instead of shown, if they arrive. Equal
    /// packets that a node sends to several others at the same time share a line.
    pub fn text(&mut self, world: &mut World, all: bool) -> String {
        self.catch_up(world);
        let mut rows: Vec<Row> = Vec::new();
        for (at, line) in &self.lines {
            let skip = !all && line.is_idle();
            let row = match line {
                _ if skip => Row::Skipped(1),
                Line::Happening(Happening::Packet(letter)) => self.packet(*at, letter),
                Line::Happening(Happening::Event(i, run, event)) => {
                    Row::Text(*at, self.event(world.name(*i), *run, event))
                }
                Line::Note(text) => Row::Text(*at, format!("-- {text}")),
            };
            match (rows.last_mut(), row) {
                (Some(Row::Skipped(n)), Row::Skipped(_)) => *n += 1,
                (
                    Some(Row::Packet { at, from, to, what }),
                    Row::Packet { at: then, from: by, to: also, what: that },
                ) if self.clock(*at) == self.clock(then) && *from == by && *what == that => {
                    to.push(' ');
                    to.push_str(&also);
                }
                (_, row) => rows.push(row),
            }
        }
        rows.iter().map(|row| self.row(row)).collect()
    }

    fn row(&self, row: &Row) -> String {
        match row {
            Row::Skipped(n) => format!("          · {n} that only probe\n"),
            Row::Text(at, text) => format!("{}  {text}\n", self.clock(*at)),
            Row::Packet { at, from, to, what } => {
                format!("{}  {:<9}  {what}\n", self.clock(*at), format!("{from} {to}"))
            }
        }
    }

    fn clock(&self, at: Instant) -> String {
        let ms = at.since(self.began).as_millis();
        format!("{:>4}.{:03}", ms / 1000, ms % 1000)
    }

    fn catch_up(&mut self, world: &mut World) {
        let log = world.log.as_mut().map(core::mem::take).unwrap_or_default();
        log.into_iter().for_each(|(at, happening)| self.add(world, at, happening));
    }

    fn meet(&mut self, name: &str, run: RunId, addr: SocketAddr) {
        if self.runs.contains_key(&run) {
            return;
        }
        // Two nodes with the same name get different numbers, too.
        let life = 1 + self.runs.values().filter(|known| known.split('/').next() == Some(name)).count();
        let name = if life == 1 { name.to_owned() } else { format!("{name}/{life}") };
        self.addresses.insert(addr, name.clone());
        self.runs.insert(run, name);
    }

    fn packet(&self, at: Instant, letter: &Letter) -> Row {
        let Letter { run, to, frames, lost, .. } = letter;
        let arrow = if to.via == Via::Stream { '⇒' } else { '→' };
        let to = to.run.and_then(|run| self.runs.get(&run)).or_else(|| self.addresses.get(&to.addr));
        let what: Vec<String> = parse(frames).map(|frame| self.named(&frame.to_string())).collect();
        Row::Packet {
            at,
            from: format!("{} {arrow}", self.runs[run]),
            to: to.map_or("nobody", |name| name).to_owned(),
            what: format!("{}{}", what.join(" · "), if *lost { "  (lost)" } else { "" }),
        }
    }

    fn event(&self, name: &str, run: RunId, event: &Event) -> String {
        let name = self.runs.get(&run).map_or(name, |name| name);
        let mut text = format!("{name:<9}! {}", event.kind.name());
        if let Some(member) = &event.member {
            let run = self.runs.get(&member.run).map_or(&*member.name, |name| name);
            text.push_str(&format!(" {run}"));
            if event.changed & changed::INCARNATION != 0 {
                text.push_str(&format!(" {}", member.incarnation.0));
            }
        }
        if let Some(before) = event.before.as_ref().filter(|_| event.changed & changed::STATE != 0) {
            text.push_str(match before.state {
                MemberState::Alive => ", was alive",
                MemberState::Suspect => ", was suspect",
                MemberState::Dead => ", was dead",
                MemberState::Left => ", had left",
            });
        }
        for (bit, what) in [(changed::META, "metadata"), (changed::ADDRESS, "address"), (changed::EPOCH, "epoch")] {
            if event.changed & bit != 0 {
                text.push_str(&format!(", other {what}"));
            }
        }
        match event.kind {
            EventKind::Joined => text.push_str(&format!(": {} answered", event.count)),
            EventKind::LeaveDone if event.status != 0 => text.push_str(": nobody answered in time"),
            _ => {}
        }
        if let Some(words) = &event.text {
            text.push_str(&format!(": {}", self.named(words)));
        }
        text
    }

    /// Replaces run ids and addresses by names, and epochs by seconds.
    fn named(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (run, name) in &self.runs {
            text = text.replace(&format!("{run:?}"), name);
        }
        for (addr, name) in &self.addresses {
            text = text.replace(&addr.to_string(), &format!("@{name}"));
        }
        let mut words: Vec<String> = text.split(' ').map(ToOwned::to_owned).collect();
        for i in 1..words.len() {
            if words[i - 1].ends_with("epoch") {
                // An epoch of 0 means that there is none.
                if let Some(ms) = words[i].parse().ok().filter(|&ms: &u64| ms >= BIRTH) {
                    let ms = ms as i64 - (BIRTH + 1_000) as i64;
                    words[i] = format!("{}{}.{:03}", if ms < 0 { "-" } else { "" }, ms.abs() / 1000, ms.abs() % 1000);
                }
            }
        }
        words.join(" ")
    }
}

fn parse(frames: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    Frames::parse(frames).expect("we wrote it")
}
