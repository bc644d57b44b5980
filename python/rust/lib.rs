//! The extension module `bruit._native`: thin Python bindings for the node, its members, events and messages.
//!
//! The public package in `src/bruit` is written in Python on top of this module. Three rules keep the interpreter and the library
//! from blocking each other:
//!
//! 1. No native thread waits for the interpreter. Python threads read events and messages from queues, and log records from
//!    a ring buffer.
//! 2. No thread blocks on the library while it holds the GIL. A blocking call runs inside `detach` in time slices, and checks
//!    for signals after each so that Ctrl-C interrupts it. Only the short single-key calls in `collection` keep the GIL.
//!    Under gevent it parks its `greenlet` instead.
//! 3. A forked child never touches its parent's objects: calls raise, and objects are leaked instead of dropped.

mod activity;
mod agreed;
mod bytes;
mod cache;
mod collection;
mod dialing;
mod errors;
mod event_log;
mod finalization;
mod finding;
mod greenlet;
mod group;
mod hybrid_clock;
mod identity;
mod insight;
mod join;
mod keys;
mod log;
mod log_event;
mod log_reader;
mod log_store;
mod loop_waker;
mod members;
mod message;
mod metadata;
mod node;
mod owner;
mod packets;
mod pending;
mod periodic;
mod query;
mod queue;
mod rate;
mod readiness;
mod sim;
mod stream;
mod subscription;
mod tables;
mod testing;
mod text;
mod tool;
mod transaction;
mod vector_clock;
mod wait;
mod watch;
mod workers;

use pyo3::exceptions::PyImportError;
use pyo3::prelude::*;

/// A function, because a `mod` adds its classes before any code of this module runs. A subinterpreter would then create the
/// types of the classes, and the main interpreter would use these types, because both share the statics of this library.
#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    main_interpreter_only()?;
    module.add_class::<agreed::Agreed>()?;
    module.add_class::<agreed::Candidacy>()?;
    module.add_class::<agreed::Claim>()?;
    module.add_class::<agreed::Work>()?;
    module.add_class::<transaction::Transaction>()?;
    module.add_class::<loop_waker::LoopWaker>()?;
    module.add_class::<cache::CacheClient>()?;
    module.add_class::<cache::CacheHandle>()?;
    module.add_class::<readiness::Notifier>()?;
    module.add_class::<collection::Collection>()?;
    module.add_class::<collection::Counters>()?;
    module.add_class::<collection::KeyIterator>()?;
    module.add_class::<collection::Map>()?;
    module.add_class::<dialing::Dials>()?;
    module.add_class::<finding::Searches>()?;
    module.add_class::<packets::Packets>()?;
    module.add_class::<group::GroupChanges>()?;
    module.add_class::<group::Ring>()?;
    module.add_class::<event_log::EventLog>()?;
    module.add_class::<hybrid_clock::HybridClock>()?;
    module.add_class::<join::Joiner>()?;
    module.add_class::<log::LogRing>()?;
    module.add_class::<members::Member>()?;
    module.add_class::<members::Members>()?;
    module.add_class::<message::Message>()?;
    module.add_class::<node::Node>()?;
    module.add_class::<node::Runtime>()?;
    module.add_class::<pending::Pending>()?;
    module.add_class::<periodic::PeriodicJob>()?;
    module.add_class::<periodic::Schedule>()?;
    module.add_class::<query::Query>()?;
    module.add_class::<queue::Queue>()?;
    module.add_class::<rate::Rate>()?;
    module.add_class::<rate::RateVerdict>()?;
    module.add_class::<sim::SimReport>()?;
    module.add_class::<sim::SimWorld>()?;
    module.add_class::<stream::Stream>()?;
    module.add_class::<subscription::Subscription>()?;
    module.add_class::<vector_clock::VectorClock>()?;
    module.add_class::<text::Text>()?;
    module.add_class::<workers::AddressBook>()?;
    module.add_class::<workers::AddressEntry>()?;
    module.add_function(wrap_pyfunction!(identity::certify, module)?)?;
    module.add_function(wrap_pyfunction!(identity::install_certificate, module)?)?;
    module.add_function(wrap_pyfunction!(identity::issue_certificate, module)?)?;
    module.add_function(wrap_pyfunction!(identity::issue_revocation, module)?)?;
    module.add_function(wrap_pyfunction!(identity::identity, module)?)?;
    module.add_function(wrap_pyfunction!(log_store::check_store, module)?)?;
    module.add_function(wrap_pyfunction!(sim::sim_check, module)?)?;
    module.add_function(wrap_pyfunction!(sim::sim_compare, module)?)?;
    module.add_function(wrap_pyfunction!(sim::sim_read, module)?)?;
    module.add_function(wrap_pyfunction!(sim::sim_run, module)?)?;
    module.add_function(wrap_pyfunction!(testing::cut, module)?)?;
    module.add_function(wrap_pyfunction!(testing::heal, module)?)?;
    module.add_function(wrap_pyfunction!(tables::error_codes, module)?)?;
    module.add_function(wrap_pyfunction!(tables::event_kinds, module)?)?;
    module.add_function(wrap_pyfunction!(wait::parse_duration, module)?)?;
    module.add_function(wrap_pyfunction!(tables::options, module)?)?;
    module.add_function(wrap_pyfunction!(tables::stat_docs, module)?)?;
    module.add_function(wrap_pyfunction!(tool::run_tool, module)?)?;
    module.add("__version__", env!("CARGO_PKG_VERSION"))
}

/// Python 3.12 refuses the import in a subinterpreter with its own GIL, but not in one that shares the main GIL.
fn main_interpreter_only() -> PyResult<()> {
    // SAFETY: the thread is attached to an interpreter, because it is importing a module.
    let id = unsafe { pyo3::ffi::PyInterpreterState_GetID(pyo3::ffi::PyInterpreterState_Get()) };
    if id == 0 { Ok(()) } else { Err(PyImportError::new_err("bruit._native: not available in a subinterpreter")) }
}
