//! Builds a transaction on agreed keys, real or simulated. `bruit._transactions` has validated its parts.

use std::mem::take;

use bruit_core::error::Code;
use bruit_core::runtime::{self, AgreedWrite, Compare, Lifetime};
use bruit_core::wire::agreement::{Condition, Expiry, Test, Write};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

use crate::agreed::Agreed;
use crate::errors::error;
use crate::pending::Pending;
use crate::wait::{seconds, wait};

#[pyclass(module = "bruit._native")]
#[derive(Default)]
pub struct Transaction(Vec<(PyBackedBytes, Part)>);

/// What a transaction does with one key.
enum Part {
    Version(Compare, u64),
    Value(Compare, Option<PyBackedBytes>),
    Granted { keys: Py<PyAny>, fence: u64 },
    Write { value: Option<PyBackedBytes>, if_version: Option<u64>, lifetime: Lifetime },
}

#[pymethods]
impl Transaction {
    #[new]
    fn new() -> Transaction {
        Transaction::default()
    }

    fn when_version(&mut self, key: PyBackedBytes, operator: &str, version: u64) -> PyResult<()> {
        self.0.push((key, Part::Version(compare(operator)?, version)));
        Ok(())
    }

    fn when_value(&mut self, key: PyBackedBytes, operator: &str, value: Option<PyBackedBytes>) -> PyResult<()> {
        self.0.push((key, Part::Value(compare(operator)?, value)));
        Ok(())
    }

    fn while_granted(&mut self, keys: Py<PyAny>, key: PyBackedBytes, fence: u64) {
        self.0.push((key, Part::Granted { keys, fence }));
    }

    /// A `value` of None deletes the key.
    fn write(
        &mut self,
        key: PyBackedBytes,
        value: Option<PyBackedBytes>,
        if_version: Option<u64>,
        ttl: Option<f64>,
        ephemeral: bool,
    ) -> PyResult<()> {
        let lifetime =
            if ephemeral { Lifetime::Ephemeral } else { seconds(ttl)?.map_or(Lifetime::Forever, Lifetime::Ttl) };
        self.0.push((key, Part::Write { value, if_version, lifetime }));
        Ok(())
    }

    /// Submits the transaction, and leaves this object empty. The result is its revision. Simulated keys submit it themselves.
    fn commit(&mut self, py: Python<'_>, keys: &Bound<'_, PyAny>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let Ok(keys) = keys.cast::<Agreed>() else {
            return keys.call_method1("commit", (take(self), timeout)).map(Bound::unbind);
        };
        let (keys, wait, transaction) = (keys.get().keys()?.clone(), wait(timeout)?, take(self).for_runtime(py)?);
        Pending::begin(py, async move { keys.transact_task(transaction, wait).await }).into_py_any(py)
    }
}

impl Transaction {
    /// Converts it for the simulated keys under `prefix`.
    pub fn for_engine(&self, py: Python<'_>, prefix: &[u8]) -> PyResult<(Vec<Condition>, Vec<Write>)> {
        let (mut conditions, mut writes) = (Vec::new(), Vec::new());
        for (own, part) in &self.0 {
            let key = [prefix, own].concat().into();
            match part {
                Part::Version(how, version) => conditions.push(Condition { key, test: Test::Version(*how, *version) }),
                Part::Value(how, value) => {
                    conditions.push(Condition { key, test: Test::Value(*how, value.as_deref().map(Into::into)) })
                }
                Part::Granted { keys, fence } => {
                    let prefix: Vec<u8> = keys.bind(py).getattr("prefix")?.extract()?;
                    conditions.push(Condition { key: [&*prefix, own].concat().into(), test: Test::Granted(*fence) });
                }
                Part::Write { value, if_version, lifetime } => {
                    let expiry = match lifetime {
                        Lifetime::Ephemeral => Some(Expiry::Session),
                        Lifetime::Ttl(ttl) => Some(Expiry::AfterMs(ttl.as_nanos().div_ceil(1_000_000) as u64)),
                        _ => None,
                    };
                    writes.push(Write { key, expected: *if_version, value: value.as_deref().map(Into::into), expiry });
                }
            }
        }
        Ok((conditions, writes))
    }

    fn for_runtime(&self, py: Python<'_>) -> PyResult<runtime::Transaction> {
        self.0.iter().try_fold(runtime::Transaction::new(), |all, (key, part)| {
            Ok(match part {
                Part::Version(how, version) => all.when_version(key, *how, *version),
                Part::Value(how, value) => all.when_value(key, *how, value.as_deref()),
                Part::Granted { keys, fence } => {
                    all.while_granted(keys.bind(py).cast::<Agreed>()?.get().keys()?, key, *fence)
                }
                Part::Write { value, if_version, lifetime } => {
                    all.write(AgreedWrite::new(key, value.as_deref()).if_version(*if_version).lifetime(*lifetime))
                }
            })
        })
    }
}

fn compare(operator: &str) -> PyResult<Compare> {
    Ok(match operator {
        "==" => Compare::Equal,
        "!=" => Compare::NotEqual,
        "<" => Compare::Less,
        "<=" => Compare::LessOrEqual,
        ">" => Compare::Greater,
        ">=" => Compare::GreaterOrEqual,
        _ => return Err(error(Code::Invalid, &format!("operator {operator:?}: expected a comparison operator"))),
    })
}
