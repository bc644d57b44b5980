//! A conformance test for implementations of `Store`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use bruit_log::store::{Found, Store, Stored};

/// The store under test, and its expected contents.
struct Trial<'a> {
    open: &'a mut dyn FnMut() -> Stored<Arc<dyn Store>>,
    store: Arc<dyn Store>,
    records: BTreeMap<u64, Vec<u8>>,
    end: u64,
    values: BTreeMap<String, Vec<u8>>,
}

type Verdict = Result<(), String>;

/// Checks a store against the [`Store`] contract. The error describes the violation.
///
/// `open` opens the store, which must be empty the first time. The check closes and reopens it several times and
/// expects all data to persist. An in-memory store can return the same `Arc` each time.
///
/// The check does not cover durability after a power failure, or [`Store::mend`] on a damaged record.
///
/// ```
/// use std::sync::Arc;
/// use bruit_store::{check, memory::Memory};
///
/// let store = Arc::new(Memory::default());
/// check(|| Ok(store.clone())).expect("it keeps all promises");
/// ```
pub fn check(mut open: impl FnMut() -> Stored<Arc<dyn Store>>) -> Verdict {
    let store = open().map_err(|e| format!("it cannot be opened: {e}"))?;
    if store.range() != (0..0) {
        return Err(format!(
            "a new store must have the range 0..0, but this one has {:?}; begin with an empty one",
            store.range()
        ));
    }
    let mut trial = Trial { open: &mut open, store, records: BTreeMap::new(), end: 0, values: BTreeMap::new() };
    trial.compare("an empty store")?;
    trial.check_appends()?;
    trial.check_stops()?;
    trial.check_values()?;
    trial.check_repair()?;
    trial.check_readers()?;
    trial.check_removal()?;
    trial.check_cuts()
}

impl Trial<'_> {
    fn append(&mut self, at: u64, records: Vec<Vec<u8>>) -> Verdict {
        let borrowed: Vec<&[u8]> = records.iter().map(|record| &record[..]).collect();
        done(&format!("append({at}, {} records)", records.len()), self.store.append(at, &borrowed))?;
        self.end = at + records.len() as u64;
        self.records.extend((at..).zip(records));
        Ok(())
    }

    fn check_appends(&mut self) -> Verdict {
        self.append(0, vec![b"first".to_vec()])?;
        self.compare("after the first append")?;
        self.append(1, vec![Vec::new(), vec![0; 100], vec![255; 1], vec![7; 70_000]])?;
        self.compare("after an append of four records, one of them empty")?;
        self.append(1_000, vec![b"behind a gap".to_vec()])?;
        self.append(5_000, (0..300u32).map(|n| vec![n as u8; n as usize]).collect())?;
        self.compare("after appends above the end of the range")?;
        self.reopen("after it was closed and opened again")?;
        self.append(self.end, vec![b"after opening".to_vec()])?;
        self.compare("after an append to a reopened store")
    }

    fn check_stops(&self) -> Verdict {
        let mut calls = 0;
        let read = self.store.read(0, &mut |_, _| {
            calls += 1;
            calls < 3
        });
        done("read(0)", read)?;
        if calls != 3 {
            return Err(format!(
                "read stops when the function returns false: it returned false at call 3, but was called \
                 {calls} times"
            ));
        }
        Ok(())
    }

    fn check_values(&mut self) -> Verdict {
        let long = "long ".repeat(40);
        let names = ["place", "a/b", "../c", "\u{e9}l\u{e9}ment", "PLACE", &long, ""];
        for round in 0..3 {
            for (n, name) in names.iter().enumerate() {
                let value = if n == round + 1 { Vec::new() } else { vec![n as u8; round * 1_000 + n + 1] };
                done(&format!("set({name:?})"), self.store.set(name, &value))?;
                self.values.insert((*name).into(), value);
                self.compare_values("after set")?;
            }
        }
        self.reopen("after setting values and reopening")
    }

    fn check_repair(&mut self) -> Verdict {
        for (position, record) in [(0, &b"first"[..]), (0, b"other"), (2, b"too short"), (500, b"never there")] {
            done(&format!("mend({position})"), self.store.mend(position, record))?;
            self.compare(&format!("after mend({position}) on an undamaged store,"))?;
        }
        Ok(())
    }

    /// One thread appends while others read concurrently.
    fn check_readers(&mut self) -> Verdict {
        let (from, count) = (self.end, 400);
        let record = |position: u64| vec![position as u8; (position % 300) as usize];
        let (acknowledged, is_over) = (AtomicU64::new(from), AtomicBool::new(false));
        let store = &self.store;
        let read = || -> Verdict {
            loop {
                let was_over = is_over.load(SeqCst);
                let least = acknowledged.load(SeqCst);
                let (mut next, mut problem) = (from, None);
                let read = store.read(from, &mut |position, found| {
                    if position != next || found != Found::Record(&record(position)) {
                        problem = Some(format!(
                            "a concurrent reader got the wrong record at {position} during an append: \
                             expected {next}"
                        ));
                    }
                    next = position + 1;
                    problem.is_none()
                });
                done("read during an append", read)?;
                if let Some(problem) = problem {
                    return Err(problem);
                }
                if next < least {
                    return Err(format!(
                        "all records below {least} were appended, but a concurrent reader saw only those \
                         below {next}"
                    ));
                }
                if was_over {
                    return Ok(());
                }
            }
        };
        std::thread::scope(|scope| {
            let readers = [scope.spawn(read), scope.spawn(read)];
            let mut result = Ok(());
            for at in (from..from + count).step_by(4) {
                let records: Vec<Vec<u8>> = (at..at + 4).map(record).collect();
                let borrowed: Vec<&[u8]> = records.iter().map(|record| &record[..]).collect();
                result = result.and_then(|()| done("append during concurrent reads", store.append(at, &borrowed)));
                if result.is_ok() {
                    acknowledged.store(at + 4, SeqCst);
                }
            }
            is_over.store(true, SeqCst);
            let results = readers.map(|reader| reader.join().unwrap_or_else(|_| Err("read panicked".into())));
            results.into_iter().fold(result, Result::and)
        })?;
        self.end = from + count;
        self.records.extend((from..self.end).map(|position| (position, record(position))));
        self.compare("after appends during concurrent reads")
    }

    fn check_removal(&mut self) -> Verdict {
        let last = self.end - 1;
        let some: Vec<u64> = [0, 2, 1_000, last].into_iter().chain((5_000..5_300).step_by(3)).collect();
        for positions in [&some[..], &[3, 3, 77], &(5_000..5_200).collect::<Vec<_>>()] {
            done("remove", self.store.remove(positions))?;
            self.records.retain(|position, _| !positions.contains(position));
            self.compare("after remove")?;
        }
        self.reopen("after remove and reopening")?;
        self.append(self.end, vec![b"more".to_vec()])?;
        self.compare("after an append following a removed record")
    }

    fn check_cuts(&mut self) -> Verdict {
        for before in [0, 5_250, self.end - 100, self.end] {
            done(&format!("cut({before})"), self.store.cut(before))?;
            // A store may keep some of the last records before the cut.
            let start = self.store.range().start;
            if start > before && self.records.range(before..start).next().is_some() {
                return Err(format!(
                    "cut({before}) has forgotten records from {before} on: the range begins at {start}"
                ));
            }
            self.records = self.records.split_off(&start);
            self.compare(&format!("after cut({before})"))?;
        }
        self.reopen("after cut and reopening")?;
        self.append(self.end + 5, vec![b"the last".to_vec()])?;
        self.compare("after an append following a cut")
    }

    fn reopen(&mut self, when: &str) -> Verdict {
        // Close the old store first.
        self.store = Arc::new(crate::memory::Memory::default());
        self.store = (self.open)().map_err(|e| format!("it cannot be opened again: {e}"))?;
        self.compare(when)?;
        self.compare_values(when)
    }

    fn compare(&self, when: &str) -> Verdict {
        let first = self.records.first_key_value().map_or(self.end, |(&first, _)| first);
        let (range, expected) = (self.store.range(), first..self.end);
        if range != expected {
            return Err(format!("{when} the range is {range:?}: expected {expected:?}"));
        }
        for from in [0, first + 1, self.end / 2, self.end.saturating_sub(1), self.end, self.end + 10] {
            let mut expected = self.records.range(from..);
            let mut problem = None;
            let read = self.store.read(from, &mut |position, found| {
                problem = match (expected.next(), found) {
                    (Some((&other, _)), _) if other != position => {
                        Some(format!("position {position}: expected {other}"))
                    }
                    (None, _) => Some(format!("position {position}: expected no more")),
                    (Some(_), Found::Damaged) => Some(format!("a damaged record at {position}")),
                    (Some((_, record)), Found::Record(bytes)) if record != bytes => {
                        Some(format!("other bytes at {position} than were appended"))
                    }
                    _ => None,
                };
                problem.is_none()
            });
            done(&format!("read({from}) {when}"), read)?;
            if problem.is_none() {
                problem = expected.next().map(|(position, _)| format!("no record at {position}"));
            }
            if let Some(problem) = problem {
                return Err(format!("{when} read({from}) gives {problem}"));
            }
        }
        Ok(())
    }

    fn compare_values(&self, when: &str) -> Verdict {
        for (name, value) in &self.values {
            let expected = (!value.is_empty()).then_some(value);
            let found = self.store.get(name).map_err(|e| format!("get({name:?}) {when} fails: {e}"))?;
            if found.as_ref() != expected {
                let len =
                    |value: Option<&Vec<u8>>| value.map_or("nothing".into(), |value| format!("{} bytes", value.len()));
                let (found, expected) = (len(found.as_ref()), len(expected));
                return Err(format!("{when} get({name:?}) gives {found}, or other bytes: expected {expected}"));
            }
        }
        match self.store.get("never set") {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err(format!("{when} get gives a value for a name that was never set: expected none")),
            Err(e) => Err(format!("{when} get fails for a name that was never set: {e}")),
        }
    }
}

fn done<T>(what: &str, result: Stored<T>) -> Result<T, String> {
    result.map_err(|e| format!("{what} fails: {e}"))
}
