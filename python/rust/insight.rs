//! Converts a node's gossip activity for Python.

use bruit_core::runtime::{GossipEvent, GossipWatch};
use pyo3::prelude::*;

use crate::errors::exception;
use crate::subscription::{Next, ReadyFn, Source, converted};

/// (kind, members, numbers, seconds, error), which `bruit._insight` converts to the public classes.
type RawGossip = (u32, Vec<String>, (u64, u64, u64), f64, Option<Py<PyAny>>);

impl Source for GossipWatch {
    fn pop<'py>(&self, py: Python<'py>) -> Next<'py> {
        converted(py, self.try_next().map(|event| raw(py, event)))
    }

    fn on_ready(&self, f: ReadyFn) {
        GossipWatch::on_ready(self, f);
    }

    fn close(&self) {
        GossipWatch::close(self);
    }

    fn is_closed(&self) -> bool {
        GossipWatch::is_closed(self)
    }
}

fn raw(py: Python<'_>, event: GossipEvent) -> RawGossip {
    match event {
        GossipEvent::Round { to, news, bytes } => {
            (1, to.iter().map(ToString::to_string).collect(), (news, bytes, 0), 0.0, None)
        }
        GossipEvent::Exchanged { member, learned, told, broadcasts, took, error } => {
            let error = error.map(|error| exception(&error).into_value(py).into_any());
            (2, vec![member.to_string()], (learned, told, broadcasts), took.as_secs_f64(), error)
        }
        GossipEvent::Missed(count) => (3, Vec::new(), (count, 0, 0), 0.0, None),
        GossipEvent::Tick => (4, Vec::new(), (0, 0, 0), 0.0, None),
        GossipEvent::Digest { member, is_sent } => (5, vec![member.to_string()], (is_sent.into(), 0, 0), 0.0, None),
        GossipEvent::Delta { member, is_sent, about } => (
            6,
            [&member].into_iter().chain(&about).map(ToString::to_string).collect(),
            (is_sent.into(), 0, 0),
            0.0,
            None,
        ),
        // Unreachable with the core version that this module is built against.
        _ => (3, Vec::new(), (0, 0, 0), 0.0, None),
    }
}
