//! Bridges the node's calls to a Python compressor or peer store. A Python thread serves them, so no native thread takes the GIL.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bruit_core::runtime::{Compressor, PeerStore};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

/// How long a packet waits for the compressor. Chosen: a third of the default probe timeout.
const PATIENCE: Duration = Duration::from_millis(100);

type Answer = Result<Vec<u8>, String>;

struct Call {
    method: &'static str,
    data: Vec<u8>,
    size: usize,
    answer: Sender<Answer>,
}

/// The node's end.
pub struct Plugin {
    calls: Sender<Call>,
    /// A call has timed out. Further ones fail at once until Python answers, so that a held GIL cannot stall the network thread.
    is_overdue: Arc<AtomicBool>,
}

/// Python's end.
#[pyclass(frozen, module = "bruit._native")]
pub struct PluginCalls {
    calls: Mutex<Receiver<Call>>,
    caller: Mutex<Option<Sender<Answer>>>,
    is_overdue: Arc<AtomicBool>,
}

pub fn connect() -> (Arc<Plugin>, PluginCalls) {
    let ((sender, receiver), is_overdue) = (channel(), Arc::<AtomicBool>::default());
    let plugin = Plugin { calls: sender, is_overdue: is_overdue.clone() };
    (Arc::new(plugin), PluginCalls { calls: Mutex::new(receiver), caller: Mutex::default(), is_overdue })
}

#[pymethods]
impl PluginCalls {
    /// Waits for the next (method, data, size). Returns None once the node has ended.
    fn take<'py>(&self, py: Python<'py>) -> Option<(&'static str, Bound<'py, PyBytes>, usize)> {
        let call = py.detach(|| self.calls.lock().ok()?.recv().ok())?;
        *self.caller.lock().ok()? = Some(call.answer);
        Some((call.method, PyBytes::new(py, &call.data), call.size))
    }

    /// Completes that call with a result or an error message.
    fn answer(&self, result: &[u8], failure: Option<String>) {
        if let Some(caller) = self.caller.lock().ok().and_then(|mut caller| caller.take()) {
            // An error means that the caller has timed out.
            let _ = caller.send(failure.map_or_else(|| Ok(result.into()), Err));
        }
        self.is_overdue.store(false, Relaxed);
    }
}

impl Plugin {
    fn begin(&self, method: &'static str, data: &[u8], size: usize) -> Receiver<Answer> {
        let (answer, answered) = channel();
        // The receiver reports an error too.
        let _ = self.calls.send(Call { method, data: data.into(), size, answer });
        answered
    }

    fn call(&self, method: &'static str, data: &[u8]) -> Answer {
        self.begin(method, data, 0).recv().unwrap_or_else(|_| Err("its thread has ended".into()))
    }

    fn code(&self, method: &'static str, input: &[u8], output: &mut [u8]) -> Option<usize> {
        if self.is_overdue.load(Relaxed) {
            return None;
        }
        let Ok(answer) = self.begin(method, input, output.len()).recv_timeout(PATIENCE) else {
            self.is_overdue.store(true, Relaxed);
            // The late answer may have come just before that, so another one must follow.
            self.begin("ping", &[], 0);
            return None;
        };
        let block = answer.ok()?;
        output.get_mut(..block.len())?.copy_from_slice(&block);
        Some(block.len())
    }
}

impl Compressor for Plugin {
    fn compress(&self, input: &[u8], output: &mut [u8]) -> Option<usize> {
        self.code("compress", input, output)
    }

    fn decompress(&self, input: &[u8], output: &mut [u8]) -> Option<usize> {
        self.code("decompress", input, output)
    }
}

impl PeerStore for Plugin {
    fn load(&self) -> Result<Vec<SocketAddr>, String> {
        let lines = self.call("load", &[])?;
        String::from_utf8_lossy(&lines)
            .lines()
            .map(|line| line.parse().map_err(|_| format!("{line:?}: expected ip:port")))
            .collect()
    }

    fn save(&self, addresses: &[SocketAddr]) -> Result<(), String> {
        self.call("save", Vec::from_iter(addresses.iter().map(ToString::to_string)).join("\n").as_bytes()).map(drop)
    }
}
