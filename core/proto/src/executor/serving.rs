//! Runs the calls of a store's clients on its log. See [`bruit_log::client::serving`].

use alloc::string::String;
use alloc::vec::Vec;

use super::Host;
use super::logs::{self, LogLock, Section, step};
use bruit_base::error::{Code, Error, Result};
use bruit_base::id::NodeName;
use bruit_base::storage::StoreError;
use bruit_data::replication::version_vector::{Dot, VersionVector};
use bruit_log::causality;
use bruit_log::client::messages::{Cursor, Event, Reply, Request};
use bruit_log::client::serving::Caller;
use bruit_log::idempotency::Key;
use bruit_log::reader::{LogEvent, Reader};
use bruit_log::replica::Log;
use bruit_log::selection::Selection;
use bruit_log::stats::{LogStats, Outline, ReaderStats};

pub(super) fn serve(host: &impl Host, log: &(impl LogLock + ?Sized)) {
    if !log.lock(|log| log.log().serving.is_busy()) {
        return;
    }
    while let Some((caller, name, request)) = log.lock(|log| log.session.replica.next_call()) {
        let Some((reply, rest)) =
            run(host, log, (caller, &name), request).unwrap_or_else(|e| Some((e.into(), Vec::new())))
        else {
            continue;
        };
        update(host, log, |log, out| {
            let needs = if matches!(reply, Reply::Opened { .. } | Reply::Key(Some(_))) { log.range().end } else { 0 };
            log.reply(caller, &reply, &rest, needs, out);
        });
    }
    // This starts the commit that the new calls need.
    update(host, log, |log, out| {
        log.administer(host.now().mono, out);
        log.follow_stores(host.now(), out);
    });
    for (caller, mut reader) in log.lock(|log| log.session.replica.take_readers()) {
        let page = next_page(host, log, &mut reader).unwrap_or_else(|error| Some((error.into(), Vec::new())));
        update(host, log, |log, out| {
            page.iter().for_each(|(reply, rest)| log.reply(caller, reply, rest, 0, out));
            log.return_reader(host.now().mono, caller, reader, page.is_some());
        });
    }
}

fn update<T>(
    host: &impl Host,
    log: &(impl LogLock + ?Sized),
    change: impl FnOnce(&mut Log, &mut bruit_log::replica::Outcome) -> T,
) -> T {
    step(host, log, |log, actions| log.apply(host.now(), actions, change))
}

/// A reply and the bytes after it, or `None` if the call waits.
type Answer = Result<Option<(Reply, Vec<u8>)>>;

fn run(
    host: &impl Host,
    log: &(impl LogLock + ?Sized),
    (caller, name): (Caller, &NodeName),
    request: Request,
) -> Answer {
    let reply = match request {
        Request::Open => log.lock(|log| log.session.replica.open_for_client()),
        Request::Read { selection, from, takes_gap } => {
            return Ok(
                start_reader(host, log, (caller, name), selection, (from, takes_gap))?.map(|reply| (reply, Vec::new()))
            );
        }
        Request::Key(key) => {
            logs::read_keys(log).map_err(io)?;
            log.lock(|log| Reply::Key(log.keys.get(Key(key)).filter(|&dot| !log.log().groups.purged.covers(dot))))
        }
        Request::Require(events) => log.lock(|log| log.session.replica.require(host.now(), &events)),
        Request::Place(name) => log.lock(|log| Reply::Place(log.log().serving.bookmark(&name).cloned())),
        Request::Commit(places) => commit(host, log, places)?,
        Request::Purge => logs::purge_for(host, log, name).map(|()| Reply::Done)?,
        Request::Stats => Reply::Stats(stats(host, log)?),
        Request::Readers => Reply::Readers(readers(host, log)?),
        Request::Get(dot) => {
            let event = event_for(host, log, name, dot)?;
            return Ok(Some((
                Reply::Event(event.as_ref().map(Event::of)),
                event.map_or(Vec::new(), |it| it.data.to_vec()),
            )));
        }
        Request::Compare(a, b) => Reply::Order(compare(log, a, b)?.map(|order| order.map(|order| order as i8))),
        Request::Reserve(need) => Reply::Room(log.lock(|log| log.session.replica.lend_room(host.now().mono, need))?),
        Request::DeleteGroup(ref key) | Request::Redrive(ref key) => {
            let is_redrive = matches!(request, Request::Redrive(_));
            log.lock(|log| log.session.replica.begin_administering(host.now().mono, (caller, name), key, is_redrive))?;
            return Ok(None);
        }
        Request::Continue { .. } | Request::Bookmarks(_) | Request::Bequeath(_) => Reply::Unknown,
    };
    Ok(Some((reply, Vec::new())))
}

fn start_reader(
    host: &impl Host,
    log: &(impl LogLock + ?Sized),
    (caller, name): (Caller, &NodeName),
    selection: Selection,
    (from, takes_gap): (Option<Cursor>, bool),
) -> Result<Option<Reply>> {
    let resumed = match from {
        None => None,
        Some(cursor) => match resolve(log, &cursor)? {
            None if !takes_gap => return Ok(Some(Reply::Unknown)),
            resolved => resolved.or(Some((cursor.place, VersionVector::default()))),
        },
    };
    log.lock(|log| {
        let log = &mut log.session.replica;
        log.wall = host.now().wall;
        log.await_page(log.range().end, caller, Reader::for_client(log, name, selection, resumed));
    });
    Ok(None)
}

/// This store's place for a cursor, and the events after it that the reader has passed. `None` if only another store
/// knows that place.
fn resolve(log: &(impl LogLock + ?Sized), cursor: &Cursor) -> Result<Option<(u64, VersionVector)>> {
    let mut passed = VersionVector::default();
    if cursor.place == 0 || log.lock(|log| log.is_ordered() || log.log().scan_before_place(cursor.place).is_some()) {
        // The reader may have come here from another store, with events that are later in this log.
        if log.lock(|log| !log.is_ordered()) {
            cursor.passed.iter().flat_map(|all| all.dots()).for_each(|dot| passed.raise(dot));
        }
        return Ok(Some((cursor.place, passed)));
    }
    let Some(dots) = &cursor.passed else { return Ok(None) };
    dots.dots().for_each(|dot| passed.raise(dot));
    let position = log.lock(|log| log.log().scan_after(&passed)).run(&passed, &*log.storage().store).map_err(io)?;
    Ok(Some((log.lock(|log| log.log().place_at(position)), passed)))
}

fn next_page(host: &impl Host, log: &(impl LogLock + ?Sized), reader: &mut Reader) -> Answer {
    if reader.is_empty() {
        logs::fill(host, log, reader).map_err(io)?;
    }
    if reader.is_empty() {
        return Ok(None);
    }
    let (scan, events) = log.lock(|log| (reader.needs_vector().then(|| reader.scan(log.log())), log.log().events()));
    let whole = scan.map(|scan| scan.run(&*log.storage().store)).transpose().map_err(io)?;
    Ok(Some(reader.take_page(whole, events)))
}

fn commit(host: &impl Host, log: &(impl LogLock + ?Sized), places: Vec<(String, u64)>) -> Result<Reply> {
    let mut reply = Reply::Done;
    for (name, place) in places {
        let (is_ordered, scan) = log.lock(|log| (log.is_ordered(), log.log().scan_before_place(place)));
        let passed =
            scan.filter(|_| !is_ordered).map(|scan| scan.run(&*log.storage().store)).transpose().map_err(io)?;
        if passed.is_none() && !is_ordered && place > 0 {
            reply = Reply::Unknown;
            continue;
        }
        let cursor = Cursor { place, passed: passed.map(|passed| passed.iter().collect()) };
        update(host, log, |log, out| log.set_bookmark(host.now(), name, cursor, out))?;
    }
    log.serialize(Section::Checkpoint, || logs::store_bookmarks(log)).map(|()| reply)
}

// --- inspection, also for the application of a replica ---

fn outline<T>(host: &impl Host, log: &(impl LogLock + ?Sized), also: impl FnOnce(&Log) -> T) -> (Outline, T) {
    log.lock(|open| {
        open.session.replica.wall = host.precise_now().wall;
        (open.log().outline(), also(open.log()))
    })
}

pub fn stats(host: &impl Host, log: &(impl LogLock + ?Sized)) -> Result<LogStats> {
    let (outline, range) = outline(host, log, Log::range);
    outline.stats(&*log.storage().store, range.start).map_err(io)
}

pub fn event(host: &impl Host, log: &(impl LogLock + ?Sized), id: Dot) -> Result<Option<LogEvent>> {
    event_for(host, log, &log.lock(|log| log.log().member().clone()), id)
}

fn event_for(host: &impl Host, log: &(impl LogLock + ?Sized), member: &NodeName, id: Dot) -> Result<Option<LogEvent>> {
    let (outline, (span, me, rights)) = outline(host, log, |log| (log.place_of(id), log.writer(), log.rights(member)));
    let event = outline.event(&*log.storage().store, id, span.unwrap_or_default(), id.writer == me).map_err(io)?;
    Ok(event.filter(|event| rights.is_none_or(|rights| rights.may_read(&String::from_utf8_lossy(&event.topic)))))
}

/// The named readers of this member and of the clients, and then all consumer groups.
pub fn readers(host: &impl Host, log: &(impl LogLock + ?Sized)) -> Result<Vec<ReaderStats>> {
    let ((outline, groups), store, mut all) =
        (outline(host, log, Log::group_outlines), &*log.storage().store, Vec::new());
    for name in logs::readers(log).map_err(io)? {
        let place = logs::place(log, &name).map_err(io)?.unwrap_or(0);
        all.push(log.lock(|log| log.log().reader_outline(name, place)));
    }
    let bookmarks =
        log.lock(|log| Vec::from_iter(log.log().serving.bookmarks().map(|(name, it)| (name.clone(), it.clone()))));
    for (name, cursor) in bookmarks {
        let place = resolve(log, &cursor)?.map_or(0, |(place, _)| place);
        all.push(log.lock(|log| log.log().reader_outline(name, place)));
    }
    let mut all = outline.readers(store, all).map_err(io)?;
    for group in groups {
        all.push(outline.group(store, group).map_err(io)?);
    }
    Ok(all)
}

/// See [`causality::compare`].
pub fn compare(
    log: &(impl LogLock + ?Sized),
    a: Dot,
    b: Dot,
) -> Result<core::result::Result<Option<core::cmp::Ordering>, Dot>> {
    let place = |dot| log.lock(|log| log.log().place_of(dot));
    // A client's events omit the predecessors that its earlier ones have named.
    let is_sparse = log.lock(|log| log.log().has_many_writers() || log.session.acks().replicas.stores().is_some());
    causality::compare(&*log.storage().store, &place, (a, b), is_sparse).map_err(io)
}

fn io(StoreError(text): StoreError) -> Error {
    Error::new(Code::Io, text)
}
