//! The encoding of requests, replies and commands. What protocol 3 added follows the fields of protocol 2, in postcard.

use alloc::vec::Vec;

use super::super::cursor::{Malformed, Read, Reader, Writer};
use super::transaction::is_extended;
use super::{
    Act, Answer, Bytes, Command, Condition, Entry, Expiry, FEEDS_MAX, KEY_MAX, LIST_MAX, Lookup, News, Refusal, Reply,
    Request, Session, Standing, WATCHED_PREFIX_MAX, WATCHES_MAX, WRITE_MAX, Watch, Write, size_of_write,
};
use crate::id::{COUNTER_MAX, NodeName};

const CONFIGURE: u8 = 7;

/// Writes a count, then each element with a length prefix, so that later versions can extend it.
fn write_list<T>(w: &mut Writer<'_>, list: &[T], write: impl Fn(&mut Writer<'_>, &T)) {
    w.varint(list.len() as u64);
    list.iter().for_each(|item| w.prefixed(|w| write(w, item)));
}

fn read_list<'a, T>(r: &mut Reader<'a>, read: impl Fn(&mut Reader<'a>) -> Read<T>) -> Read<Vec<T>> {
    let count = usize::try_from(r.varint()?).ok().filter(|&n| n <= LIST_MAX && n <= r.len()).ok_or(Malformed)?;
    let mut list = Vec::with_capacity(count);
    for _ in 0..count {
        list.push(r.part(&read)?);
    }
    Ok(list)
}

fn write_numbers(w: &mut Writer<'_>, numbers: &[u64]) {
    w.varint(numbers.len() as u64);
    numbers.iter().for_each(|&n| w.varint(n));
}

fn read_numbers(r: &mut Reader<'_>) -> Read<Vec<u64>> {
    let count = usize::try_from(r.varint()?).ok().filter(|&n| n <= LIST_MAX && n <= r.len()).ok_or(Malformed)?;
    (0..count).map(|_| r.counter()).collect()
}

fn read_key(r: &mut Reader<'_>) -> Read<Bytes> {
    let key = r.bytes()?;
    if key.len() <= KEY_MAX { Ok(key.into()) } else { Err(Malformed) }
}

fn read_value(r: &mut Reader<'_>) -> Read<Bytes> {
    let value = r.bytes()?;
    if value.len() <= WRITE_MAX { Ok(value.into()) } else { Err(Malformed) }
}

fn read_name(r: &mut Reader<'_>) -> Read<NodeName> {
    NodeName::new(r.text()?).map_err(|_| Malformed)
}

/// Encodes `None` as 0 and a value as value + 1. An application may expect any version, so one too high to decode is
/// clamped to the maximum, which no key reaches either.
fn write_option(w: &mut Writer<'_>, value: Option<u64>) {
    w.varint(value.map_or(0, |value| value.saturating_add(1).min(COUNTER_MAX)));
}

fn read_option(r: &mut Reader<'_>) -> Read<Option<u64>> {
    Ok(r.counter()?.checked_sub(1))
}

impl Session {
    fn write(&self, w: &mut Writer<'_>) {
        w.run(self.run);
        w.varint(self.ticket);
    }

    fn read(r: &mut Reader<'_>) -> Read<Session> {
        Ok(Session { run: r.run()?, ticket: r.counter()? })
    }
}

impl Act {
    pub fn write(&self, w: &mut Writer<'_>) {
        match self {
            Act::Claim { key, permits, priority, waits, delay_ms } => {
                w.byte(if *delay_ms > 0 { 5 } else { 1 });
                w.bytes(key);
                w.varint((*permits).into());
                w.varint((*priority).into());
                w.byte((*waits).into());
                if *delay_ms > 0 {
                    w.value(delay_ms);
                }
            }
            Act::Release { claim, fence } => {
                w.byte(2);
                write_numbers(w, &[*claim, *fence]);
            }
            Act::HandOver { claim, fence, to } => {
                w.byte(3);
                write_numbers(w, &[*claim, *fence]);
                w.text(to);
            }
            Act::Write { conditions, writes } => {
                let is_extended = is_extended(conditions, writes);
                w.byte(if is_extended { 6 } else { 4 });
                write_list(w, writes, |w, write| {
                    w.bytes(&write.key);
                    write_option(w, write.expected);
                    w.byte(write.value.is_some().into());
                    write.value.iter().for_each(|value| w.bytes(value));
                    if is_extended {
                        w.value(&write.expiry);
                    }
                });
                if is_extended {
                    w.value(conditions);
                }
            }
            Act::DropEphemerals => w.byte(7),
        }
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Act> {
        let pair = |r: &mut Reader<'_>| read_numbers(r)?.try_into().map_err(|_| Malformed);
        Ok(match r.byte()? {
            kind @ (1 | 5) => {
                let (key, permits, priority, waits) = (read_key(r)?, r.short()?, r.short()?, r.byte()? != 0);
                if permits == 0 {
                    return Err(Malformed);
                }
                Act::Claim { key, permits, priority, waits, delay_ms: if kind == 5 { r.value()? } else { 0 } }
            }
            2 => {
                let [claim, fence] = pair(r)?;
                Act::Release { claim, fence }
            }
            3 => {
                let [claim, fence] = pair(r)?;
                Act::HandOver { claim, fence, to: read_name(r)? }
            }
            kind @ (4 | 6) => {
                let writes = read_list(r, |r| {
                    let (key, expected) = (read_key(r)?, read_option(r)?);
                    let value = if r.byte()? != 0 { Some(read_value(r)?) } else { None };
                    let expiry: Option<Expiry> = if kind == 6 { r.value()? } else { None };
                    Ok(Write { key, expected, value, expiry })
                })?;
                let conditions: Vec<Condition> = if kind == 6 { r.value()? } else { Vec::new() };
                if conditions.len() > LIST_MAX || size_of_write(&conditions, &writes) > WRITE_MAX {
                    return Err(Malformed);
                }
                Act::Write { conditions, writes }
            }
            7 => Act::DropEphemerals,
            _ => return Err(Malformed),
        })
    }
}

impl Answer {
    pub fn write(&self, w: &mut Writer<'_>) {
        let (kind, a, b) = match *self {
            Answer::Granted(fence) => (1, fence, 0),
            Answer::Waits => (2, 0, 0),
            Answer::Taken => (3, 0, 0),
            Answer::Ended => (4, 0, 0),
            Answer::Lost => (5, 0, 0),
            Answer::Written(version) => (6, version, 0),
            Answer::Changed { at, version } => (7, version, at.into()),
            Answer::Refused(why) => (8, why as u64, 0),
        };
        w.byte(kind);
        w.varint(a);
        w.varint(b);
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Answer> {
        let (kind, a, b) = (r.byte()?, r.counter()?, r.short()?);
        Ok(match kind {
            1 => Answer::Granted(a),
            2 => Answer::Waits,
            3 => Answer::Taken,
            4 => Answer::Ended,
            5 => Answer::Lost,
            6 => Answer::Written(a),
            7 => Answer::Changed { at: b, version: a },
            8 => Answer::Refused(match a {
                0 => Refusal::Full,
                1 => Refusal::Permits,
                2 => Refusal::NoCandidate,
                3 => Refusal::Resting,
                _ => return Err(Malformed),
            }),
            _ => return Err(Malformed),
        })
    }
}

impl Command {
    pub fn write(&self, buf: &mut Vec<u8>) {
        let w = &mut Writer(buf);
        match self {
            Command::Open { session, name } => {
                w.byte(1);
                session.write(w);
                w.text(name);
            }
            Command::Act { session, number, settled, act } | Command::WideAct { session, number, settled, act } => {
                w.byte(if matches!(self, Command::Act { .. }) { 2 } else { 9 });
                session.write(w);
                w.varint(*number);
                w.varint(*settled);
                act.write(w);
            }
            Command::End { session } => {
                w.byte(3);
                session.write(w);
            }
            Command::Keep { session, upto, claims } => {
                w.byte(4);
                session.write(w);
                w.varint(*upto);
                write_numbers(w, claims);
            }
            Command::Resume => w.byte(5),
            Command::Configure(settings) => {
                w.byte(CONFIGURE);
                w.value(settings);
            }
            Command::Tick { clock } => {
                w.byte(8);
                w.value(clock);
            }
            Command::Raise { above } => {
                w.byte(6);
                w.varint(*above);
            }
        }
    }

    /// Whether these bytes are a [`Command::Configure`].
    pub fn configures(bytes: &[u8]) -> bool {
        bytes.first() == Some(&CONFIGURE)
    }

    /// Rejects an unknown command, or one with unknown trailing fields, because voters that applied different things
    /// would diverge.
    pub fn read(bytes: &[u8]) -> Read<Command> {
        let r = &mut Reader::new(bytes);
        let command = match r.byte()? {
            1 => Command::Open { session: Session::read(r)?, name: read_name(r)? },
            kind @ (2 | 9) => {
                let (session, number, settled, act) = (Session::read(r)?, r.counter()?, r.counter()?, Act::read(r)?);
                match kind {
                    2 => Command::Act { session, number, settled, act },
                    _ => Command::WideAct { session, number, settled, act },
                }
            }
            3 => Command::End { session: Session::read(r)? },
            4 => Command::Keep { session: Session::read(r)?, upto: r.counter()?, claims: read_numbers(r)? },
            5 => Command::Resume,
            CONFIGURE => Command::Configure(r.value()?),
            6 => Command::Raise { above: r.counter()? },
            8 => Command::Tick { clock: r.value()? },
            _ => return Err(Malformed),
        };
        if r.is_empty() && r.skipped() == 0 { Ok(command) } else { Err(Malformed) }
    }
}

impl Watch {
    fn write(&self, w: &mut Writer<'_>) {
        w.bytes(&self.prefix);
        w.varint(self.version);
        w.varint(self.gone);
    }

    /// The reply repeats all prefixes, and must fit in an envelope. A namespace's prefix has at most 256 bytes.
    fn read_all(r: &mut Reader<'_>) -> Read<Vec<Watch>> {
        let watches = read_list(r, Watch::read)?;
        let size: usize = watches.iter().map(|watch| watch.prefix.len()).sum();
        if size <= WATCHES_MAX * WATCHED_PREFIX_MAX { Ok(watches) } else { Err(Malformed) }
    }

    fn read(r: &mut Reader<'_>) -> Read<Watch> {
        Ok(Watch { prefix: read_key(r)?, version: r.counter()?, gone: r.counter()? })
    }
}

fn read_lookups(r: &mut Reader<'_>) -> Read<Vec<(u64, Lookup)>> {
    let lookups: Vec<(u64, Lookup)> = r.value()?;
    let is_bounded = lookups.len() <= LIST_MAX
        && lookups.iter().filter(|(_, lookup)| lookup.is_feed()).count() <= FEEDS_MAX
        && lookups.iter().all(|(_, lookup)| lookup.key().len() <= KEY_MAX);
    if is_bounded { Ok(lookups) } else { Err(Malformed) }
}

impl Request {
    pub fn write(&self, w: &mut Writer<'_>) {
        w.run(self.client);
        [self.stamp, self.session, self.remembers, self.settled, self.upto].iter().for_each(|&n| w.varint(n));
        w.text(self.open.as_deref().unwrap_or(""));
        w.byte(self.claims.is_some().into());
        write_numbers(w, self.claims.as_deref().unwrap_or(&[]));
        write_numbers(w, &self.waiting);
        write_list(w, &self.acts, |w, (number, act)| {
            w.varint(*number);
            act.write(w);
        });
        write_list(w, &self.watches, |w, watch| watch.write(w));
        if self.omits_watches {
            w.value(&(&self.lookups, true));
        } else if !self.lookups.is_empty() {
            w.value(&self.lookups);
        }
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Request> {
        let (client, stamp, session) = (r.run()?, r.varint()?, r.counter()?);
        let (remembers, settled, upto) = (r.counter()?, r.counter()?, r.counter()?);
        let open = match r.text()? {
            "" => None,
            name => Some(NodeName::new(name).map_err(|_| Malformed)?),
        };
        let is_renewal = r.byte()? != 0;
        let claims = is_renewal.then_some(read_numbers(r)?);
        Ok(Request {
            client,
            stamp,
            session,
            open,
            remembers,
            settled,
            upto,
            claims,
            waiting: read_numbers(r)?,
            acts: read_list(r, |r| Ok((r.counter()?, Act::read(r)?)))?,
            watches: Watch::read_all(r)?,
            lookups: read_lookups(r)?,
            omits_watches: r.value()?,
        })
    }
}

impl Standing {
    fn write(self, w: &mut Writer<'_>) {
        match self {
            Standing::Waits => w.varint(0),
            Standing::Over => w.varint(1),
            Standing::Holds(fence) => w.varint(fence + 2),
        }
    }

    fn read(r: &mut Reader<'_>) -> Read<Standing> {
        Ok(match r.varint()? {
            0 => Standing::Waits,
            1 => Standing::Over,
            fence => Standing::Holds(fence - 2),
        })
    }
}

impl Entry {
    pub fn write(&self, w: &mut Writer<'_>) {
        w.bytes(&self.key);
        w.varint(self.version);
        w.byte(u8::from(self.value.is_some()) | u8::from(self.is_old) << 1);
        if let Some((name, value)) = &self.value {
            w.text(name);
            w.bytes(value);
        }
        write_list(w, &self.holders, |w, (name, fence)| {
            w.text(name);
            w.varint(*fence);
        });
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Entry> {
        let (key, version, flags) = (read_key(r)?, r.counter()?, r.byte()?);
        let value = if flags & 1 != 0 { Some((read_name(r)?, read_value(r)?)) } else { None };
        let holders = read_list(r, |r| Ok((read_name(r)?, r.counter()?)))?;
        Ok(Entry { key, version, value, is_old: flags & 2 != 0, holders })
    }
}

impl Reply {
    pub fn write(&self, w: &mut Writer<'_>) {
        w.run(self.client);
        w.run(self.leader);
        w.varint(self.stamp);
        w.varint(self.session);
        w.byte(self.is_open.into());
        w.varint(self.ticket);
        [self.lease, self.generation, self.commands].iter().for_each(|&n| w.varint(n.into()));
        write_list(w, &self.answers, |w, (number, answer)| {
            w.varint(*number);
            answer.write(w);
        });
        write_list(w, &self.claims, |w, (number, standing)| {
            w.varint(*number);
            standing.write(w);
        });
        write_list(w, &self.news, |w, news| {
            w.bytes(&news.prefix);
            w.varint(news.from);
            w.varint(news.upto);
            w.varint(news.gone);
            write_list(w, &news.entries, |w, entry| entry.write(w));
        });
        if !self.blockers.is_empty() || !self.found.is_empty() || self.has_ephemerals || self.is_committing {
            w.value(&(&self.blockers, &self.found, self.has_ephemerals));
        }
        if self.is_committing {
            w.value(&true);
        }
    }

    pub fn read(r: &mut Reader<'_>) -> Read<Reply> {
        Ok(Reply {
            client: r.run()?,
            leader: r.run()?,
            stamp: r.varint()?,
            session: r.counter()?,
            is_open: r.byte()? != 0,
            ticket: r.counter()?,
            lease: r.short()?,
            generation: r.short()?,
            commands: r.short()?,
            answers: read_list(r, |r| Ok((r.counter()?, Answer::read(r)?)))?,
            claims: read_list(r, |r| Ok((r.counter()?, Standing::read(r)?)))?,
            news: read_list(r, |r| {
                let (prefix, from, upto, gone) = (read_key(r)?, r.counter()?, r.counter()?, r.counter()?);
                Ok(News { prefix, from, upto, gone, entries: read_list(r, Entry::read)? })
            })?,
            blockers: r.value()?,
            found: r.value()?,
            has_ephemerals: r.value()?,
            is_committing: r.value()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Found by the target `voters` of `make fuzz`. The highest version became "no condition", so the write took place.
    #[test]
    fn a_write_that_expects_an_impossible_version_keeps_its_condition() {
        for version in [COUNTER_MAX, u64::MAX - 1, u64::MAX] {
            let mut bytes = Vec::new();
            write_option(&mut Writer(&mut bytes), Some(version));
            assert_eq!(read_option(&mut Reader::new(&bytes)), Ok(Some(COUNTER_MAX - 1)));
        }
    }
}
