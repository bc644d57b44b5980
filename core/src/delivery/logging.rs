//! Queues log lines for the application. They have their own ring buffer, so a flood of lines never delays or displaces
//! events.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::*};
use std::time::Duration;

use bruit_os::event_count::EventCount;
use bruit_os::lock::Mutex;
pub(crate) use bruit_proto::level;
use bruit_proto::message::printable;

/// How many lines may wait. Further ones are dropped and counted.
const LINES_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Line {
    pub level: i32,
    pub target: &'static str,
    pub text: String,
}

pub(crate) struct LogRing {
    /// The least important level that is logged. Below 0 nothing is logged.
    max_level: i32,
    lines: Mutex<VecDeque<Line>>,
    dropped: AtomicU64,
    /// How many warnings and errors were queued, and how many of them the sink has returned from.
    warnings_queued: AtomicU64,
    warnings_written: AtomicU64,
    progress: EventCount,
}

impl LogRing {
    pub(crate) fn new(max_level: Option<i32>) -> LogRing {
        LogRing {
            max_level: max_level.unwrap_or(-1),
            lines: Mutex::default(),
            dropped: AtomicU64::new(0),
            warnings_queued: AtomicU64::new(0),
            warnings_written: AtomicU64::new(0),
            progress: EventCount::default(),
        }
    }

    pub(crate) fn wants(&self, level: i32) -> bool {
        level <= self.max_level
    }

    /// Adds a line. Returns true if the ring was empty, and then a reader must be informed.
    pub(crate) fn push(&self, level: i32, target: &'static str, text: String) -> bool {
        // A line may quote another member, and most sinks write to a terminal.
        let text = if text.contains(char::is_control) { printable(&text) } else { text };
        let mut lines = self.lines.lock();
        if lines.len() >= LINES_MAX {
            self.dropped.fetch_add(1, Relaxed);
            return false;
        }
        self.warnings_queued.fetch_add(u64::from(level <= level::WARNING), SeqCst);
        lines.push_back(Line { level, target, text });
        lines.len() == 1
    }

    /// Passes the oldest line to `sink`. Returns whether there was one.
    pub(crate) fn write_next(&self, sink: impl FnOnce(&Line)) -> bool {
        let Some(line) = self.lines.lock().pop_front() else { return false };
        sink(&line);
        if line.level <= level::WARNING {
            self.warnings_written.fetch_add(1, SeqCst);
            self.progress.advance();
        }
        true
    }

    /// Waits until the sink has received the warnings and errors that are queued now.
    pub(crate) fn await_warnings(&self, timeout: Duration) {
        let queued = self.warnings_queued.load(SeqCst);
        self.progress.wait(Some(timeout), || self.warnings_written.load(SeqCst) >= queued);
    }

    pub(crate) fn len(&self) -> usize {
        self.lines.lock().len()
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

/// One write per line, so that lines of different processes do not mix. There is nowhere to report its failure.
pub(crate) fn write_to_stderr(level: i32, _target: &str, text: &str) {
    let line = format!("bruit: {}: {text}\n", if level < level::WARNING { "error" } else { "warning" });
    let _ = std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes());
}
