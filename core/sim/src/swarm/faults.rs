//! Kinds of faults, and how each of them becomes a few actions of a schedule.

use alloc::vec::Vec;

use super::actions::{Action, Net, Who};
use super::messages::MessageKind;
use super::queries::{Query, Receivers};
use crate::{Delay, Loss};
use bruit_proto::engine::Sending;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

macro_rules! faults {
    ($($fault:ident = $name:literal;)*) => {
        /// The kinds of faults. Each seed has some of them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault { $($fault,)* }

        impl Fault {
            pub const ALL: &'static [Fault] = &[$(Fault::$fault),*];

            pub const fn name(self) -> &'static str {
                match self { $(Fault::$fault => $name,)* }
            }
        }
    };
}

faults! {
    Loss = "loss";
    Bursts = "bursts of loss";
    Duplicates = "duplicates";
    Reordering = "reordering";
    Delays = "long delays";
    Damage = "damage";
    Replays = "replays";
    BlackHole = "black hole for large datagrams";
    Bandwidth = "narrow lines";
    NoUdp = "UDP blocked";
    NoTcp = "TCP blocked";
    OneWay = "one-way cuts";
    NonTransitive = "pairs cut";
    Partition = "partition";
    Ring = "ring";
    Bridge = "bridge";
    FlipFlop = "flip-flop";
    BadLink = "one bad link";
    Crash = "crash";
    PowerCut = "power cut";
    Restart = "restart";
    Rolling = "rolling restart";
    Move = "new address";
    Rename = "new name at an address";
    ClockBack = "clock set back";
    Namesake = "two nodes with one name";
    OtherCluster = "another cluster at an address";
    Misfit = "nodes that do not fit";
    Pause = "pauses in lock-step";
    Sleep = "a long sleep";
    Block = "blocked sends and receives";
    Slow = "slow node";
    Overflow = "short receive queue";
    MassCrash = "mass crash";
    MassRestart = "mass restart";
    Joiners = "many joiners";
    Churn = "churn";
    Leave = "leaves";
    Join = "joins by the application";
    Meta = "metadata";
    BigMeta = "large metadata";
    MetaStorm = "metadata storm";
    Messages = "messages";
    Queries = "queries";
    Streams = "byte streams";
    Unread = "an application that does not read";
    Forget = "dead members taken off the list";
    Admission = "applications that admit or refuse joiners";
    Collections = "shared collections";
    Claims = "locks";
}

/// Writes faults into a schedule.
pub(super) struct Scheduler<'a> {
    pub rng: &'a mut Rng,
    /// How many members there are.
    pub n: usize,
    /// When the faults end.
    pub chaos: Duration,
    pub actions: &'a mut Vec<(Duration, Action)>,
}

impl Scheduler<'_> {
    pub fn schedule(&mut self, fault: Fault) {
        match fault {
            Fault::Loss => {
                let p = self.rng.below(801) as f64 / 1000.0;
                self.change_network(Net::Loss(Loss::Iid(p)));
            }
            Fault::Bursts => {
                let (begin, end, bad) =
                    (0.001 + self.thousandths(100), 0.002 + self.thousandths(300), 0.5 + self.thousandths(500));
                self.change_network(Net::Loss(Loss::Bursts { begin, end, good: 0.0, bad }));
            }
            Fault::Duplicates => {
                let p = self.thousandths(500);
                self.change_network(Net::Duplicate(p));
            }
            Fault::Reordering => {
                let p = self.thousandths(500);
                self.change_network(Net::Reorder(p));
            }
            Fault::Delays => {
                let ms = Duration::from_millis;
                let delay = match self.rng.index(4) {
                    0 => Delay::Exponential { least: ms(1), mean: ms(1 + self.rng.below(300)) },
                    1 => {
                        Delay::LogNormal { median: ms(1 + self.rng.below(150)), factor: 1.0 + self.thousandths(2_000) }
                    }
                    2 => Delay::Normal { mean: ms(1 + self.rng.below(400)), deviation: ms(self.rng.below(100)) },
                    _ => Delay::Pareto { least: ms(1 + self.rng.below(20)), alpha: 1.2 + self.thousandths(1_500) },
                };
                self.change_network(Net::Delay(delay));
            }
            Fault::Damage => {
                let (corrupt, truncate) = (self.thousandths(300), self.thousandths(300));
                self.change_network(Net::Corrupt(corrupt));
                self.change_network(Net::Truncate(truncate));
            }
            Fault::Replays => {
                let p = self.thousandths(500);
                self.change_network(Net::Replay(p));
            }
            Fault::BlackHole => {
                let mtu = 200 + self.rng.index(1_200);
                self.change_network(Net::Mtu(mtu));
            }
            Fault::Bandwidth => {
                let (rate, queue) = (1_000 + self.rng.below(50_000), 2_000 + self.rng.index(60_000));
                self.change_network(Net::Bandwidth(rate, queue));
            }
            Fault::NoUdp => self.change_network(Net::UdpBlocked),
            Fault::NoTcp => self.change_network(Net::TcpBlocked),
            Fault::OneWay => self.cuts(|e| Action::Cut(e.who(), e.who())),
            Fault::NonTransitive => self.cuts(|e| Action::CutBothWays(e.who(), e.who())),
            Fault::Partition => {
                for _ in 0..1 + self.rng.index(2) {
                    let sides = self.rng.next_u64();
                    let (from, to) = self.span();
                    self.at(from, Action::Partition(sides));
                    self.at(to, Action::Heal);
                }
            }
            Fault::Ring => self.cuts(|_| Action::Ring),
            Fault::Bridge => self.cuts(|e| Action::Bridge(e.who())),
            Fault::FlipFlop => self.flip_flop(),
            Fault::BadLink => self.cuts(|e| {
                let (who, loss) = (e.who(), Loss::Iid(0.3 + e.thousandths(600)));
                if e.rng.chance(1, 2) { Action::LoseIn(who, loss) } else { Action::LoseOut(who, loss) }
            }),
            Fault::Crash => self.several(3, |e| Action::Kill(e.who())),
            Fault::PowerCut => self.several(3, |e| Action::PowerOff(e.who())),
            Fault::Restart => self.several(4, |e| Action::Restart(e.who())),
            Fault::Rolling => {
                let (from, to) = self.span();
                for i in 0..self.n {
                    self.at(from + (to - from) * i as u32 / self.n as u32, Action::Restart(i));
                }
            }
            Fault::Move => self.several(3, |e| Action::RestartElsewhere(e.who())),
            Fault::Rename => self.several(2, |e| Action::ReplaceByNewName(e.who())),
            Fault::ClockBack => {
                for _ in 0..1 + self.rng.index(2) {
                    let (who, (at, to)) = (self.who(), self.span());
                    let ms = self.rng.below(7_200_000) as i64 - 6_000_000;
                    self.at(at, Action::StepWall(who, ms));
                    self.at(to, Action::Restart(who));
                }
            }
            Fault::Namesake => {
                let (who, (from, to)) = (self.who(), self.span());
                self.at(from, Action::AddNamesake(who));
                if self.rng.chance(1, 2) {
                    // Otherwise a member that lists the first one would refuse the second.
                    self.at(from, Action::Partition(1 << who));
                    self.at(to, Action::Heal);
                }
            }
            Fault::OtherCluster => self.several(2, |e| Action::ReplaceByOtherCluster(e.who())),
            Fault::Misfit => self.several(1, |_| Action::AddMisfit),
            Fault::Pause => self.stop_members(Action::Pause),
            Fault::Sleep => {
                // The sleeper still lists a member as alive that the others have forgotten after its death.
                let (sleeper, dead, second) = (self.who(), self.who(), Duration::from_secs(1));
                self.at(second * 3, Action::Pause(sleeper));
                self.at(second * 4, Action::Kill(dead));
                self.at(self.chaos, Action::Resume(sleeper));
            }
            Fault::Block => self.stop_members(Action::Block),
            Fault::Slow => {
                let (who, (from, to)) = (self.who(), self.span());
                let most = if self.rng.chance(1, 3) { 2_000 } else { 50 };
                let ms = 1 + self.rng.below(most);
                self.at(from, Action::Slow(who, ms));
                self.at(to, Action::Slow(who, 0));
            }
            Fault::Overflow => {
                let (from, len) = (self.time(), 1 + self.rng.index(20));
                self.at(from, Action::ReceiveQueue(len));
            }
            Fault::MassCrash => {
                let (at, share) = (self.time(), 1 + self.rng.below(10));
                for i in 0..self.n {
                    if self.rng.chance(share, 10) {
                        self.at(at, Action::Kill(i));
                    }
                }
            }
            Fault::MassRestart => {
                let at = self.time();
                (0..self.n).for_each(|i| self.at(at, Action::Restart(i)));
            }
            Fault::Joiners => {
                let (at, size) = (self.time(), 1 + self.rng.index(self.n.min(10)));
                self.at(at, Action::Join(size));
            }
            Fault::Churn => self.several(12, |e| match e.rng.index(4) {
                0 => Action::Kill(e.who()),
                1 => Action::Join(1),
                2 => Action::Leave(e.who(), Duration::from_secs(2)),
                _ => Action::Restart(e.who()),
            }),
            Fault::Leave => self.several(3, |e| {
                let timeout = if e.rng.chance(1, 3) { 0 } else { e.rng.below(5_000) };
                Action::Leave(e.who(), Duration::from_millis(timeout))
            }),
            Fault::Join => self.several(3, |e| Action::JoinThrough(e.who(), e.who())),
            Fault::Meta => self.several(20, |e| match e.rng.index(4) {
                0 => Action::DeleteMeta(e.who()),
                _ => Action::SetMeta(e.who(), e.rng.index(300)),
            }),
            Fault::BigMeta => self.several(6, |e| match e.rng.index(4) {
                0 => Action::DeleteMeta(e.who()),
                _ => Action::SetMeta(e.who(), 1 << e.rng.index(16)),
            }),
            Fault::Messages => self.several(30, |e| {
                let kind = match e.rng.index(5) {
                    0 => MessageKind::Send(Sending::BestEffort),
                    1 => MessageKind::Send(Sending::Reliable),
                    2 => MessageKind::Send(Sending::Receipt),
                    _ => MessageKind::Request(20 + e.rng.below(8_000)),
                };
                // Some are so large that they are sent in parts. A few of them fill the smallest queue.
                let len = if e.rng.chance(1, 5) { e.rng.index(60_000) } else { e.rng.index(1_500) };
                Action::Send { from: e.who(), to: e.who(), kind, len, times: 1 + e.rng.index(8) }
            }),
            Fault::Queries => self.several(20, |e| {
                let to = match e.rng.index(5) {
                    0 => Receivers::EveryThird,
                    1 => Receivers::WithKey(e.rng.index(5)),
                    _ => Receivers::All,
                };
                let relay = if e.rng.chance(1, 2) { e.rng.index(9) } else { 0 };
                let timeout_ms = if e.rng.chance(1, 3) { 0 } else { 20 + e.rng.below(8_000) };
                let (acks, loopback) = (e.rng.chance(1, 2), e.rng.chance(1, 4));
                // Some answers are so large that they are sent in parts.
                let len = if e.rng.chance(1, 8) { e.rng.index(30_000) } else { e.rng.index(1_000) };
                Action::Query(e.who(), Query { len, timeout_ms, relay, acks, loopback, to })
            }),
            Fault::Streams => self.several(20, |e| {
                let mut length = || 1 << e.rng.index(18);
                let lengths = [length() - 1, length() - 1];
                Action::Stream { from: e.who(), to: e.who(), lengths }
            }),
            Fault::Collections => self.several(40, |e| Action::WriteShared(e.who(), 1 + e.rng.index(12))),
            Fault::Claims => self.several(60, |e| Action::Claim(e.who(), e.rng.below(4_000))),
            Fault::Unread => {
                let (reader, sender, (from, to)) = (self.who(), self.who(), self.span());
                self.at(from, Action::StopReading(reader));
                for i in 0..8 {
                    let kind =
                        if i % 2 == 0 { MessageKind::Send(Sending::Receipt) } else { MessageKind::Request(60_000) };
                    let len = if i == 5 { 20_000 } else { 1_500 };
                    self.at(from, Action::Send { from: sender, to: reader, kind, len, times: 12 });
                }
                // Sometimes one of the two leaves while messages are still unread.
                if self.rng.chance(1, 2) {
                    let who = if self.rng.chance(1, 2) { reader } else { sender };
                    self.at(to, Action::Leave(who, Duration::from_secs(1)));
                }
            }
            Fault::Forget => {
                let (dead, by, (from, to)) = (self.who(), self.who(), self.span());
                self.at(from, Action::Kill(dead));
                for tenth in 1..=10 {
                    self.at(from + (to - from) * tenth / 10, Action::Forget(by, dead));
                }
            }
            // The members admit or refuse joiners from the start on.
            Fault::Admission => {}
            Fault::MetaStorm => self.several(20, |e| Action::MetaStorm(e.who(), 1 + e.rng.index(8))),
        }
    }

    fn at(&mut self, at: Duration, action: Action) {
        self.actions.push((at, action));
    }

    fn who(&mut self) -> Who {
        self.rng.index(self.n)
    }

    /// A number from 0 to `most` thousandths.
    fn thousandths(&mut self, most: u64) -> f64 {
        self.rng.below(most + 1) as f64 / 1000.0
    }

    fn time(&mut self) -> Duration {
        Duration::from_millis(self.rng.below(self.chaos.as_millis() as u64))
    }

    fn span(&mut self) -> (Duration, Duration) {
        let (a, b) = (self.time(), self.time());
        (a.min(b), a.max(b))
    }

    /// Adds 1 to `most` actions at random times.
    fn several(&mut self, most: usize, mut action: impl FnMut(&mut Self) -> Action) {
        for _ in 0..1 + self.rng.index(most) {
            let (at, action) = (self.time(), action(self));
            self.at(at, action);
        }
    }

    /// Changes the network. In half of the cases the change ends before the other faults.
    fn change_network(&mut self, net: Net) {
        let (from, to) = self.span();
        self.at(from, Action::Net(net));
        if self.rng.chance(1, 2) {
            self.at(to, Action::Net(Net::Normal));
        }
    }

    /// Adds some cuts that begin and end together.
    fn cuts(&mut self, mut cut: impl FnMut(&mut Self) -> Action) {
        let (from, to) = self.span();
        for _ in 0..1 + self.rng.index(self.n) {
            let cut = cut(self);
            self.at(from, cut);
        }
        self.at(to, Action::Heal);
    }

    /// Rapid §7: a link alternately works and fails. Here each state lasts 1 to 20 s.
    fn flip_flop(&mut self) {
        let (from, to) = self.span();
        let (who, half) = (self.who(), Duration::from_millis(1_000 + self.rng.below(19_000)));
        let incoming = self.rng.chance(1, 2);
        let mut at = from;
        while at < to {
            let loss = Loss::Iid(1.0);
            self.at(at, if incoming { Action::LoseIn(who, loss) } else { Action::LoseOut(who, loss) });
            self.at(at + half, Action::Heal);
            at += half * 2;
        }
    }

    /// Lifeguard §V: several members stop at the same time and continue at the same time, up to four times.
    fn stop_members(&mut self, stop: impl Fn(Who) -> Action) {
        let first = self.time();
        let (down, up) = (50 + self.rng.below(8_000), 50 + self.rng.below(4_000));
        let who: Vec<Who> = (0..1 + self.rng.index(self.n.div_ceil(2))).map(|_| self.who()).collect();
        for round in 0..1 + self.rng.index(4) as u32 {
            let at = first + Duration::from_millis(down + up) * round;
            who.iter().for_each(|&i| self.at(at, stop(i)));
            who.iter().for_each(|&i| self.at(at + Duration::from_millis(down), Action::Resume(i)));
        }
    }
}
