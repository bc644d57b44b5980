//! Builds a transaction on agreed keys. `bruit._transactions` has validated its parts.

use std::mem::take;

use bruit_core::error::Code;
use bruit_core::runtime::{self, AgreedWrite, Compare, Lifetime};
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
    Granted { keys: Py<Agreed>, fence: u64 },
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

    fn while_granted(&mut self, keys: Py<Agreed>, key: PyBackedBytes, fence: u64) {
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

    /// Submits the transaction, and leaves this object empty. The result is its revision.
    fn commit(&mut self, py: Python<'_>, keys: &Agreed, timeout: Option<f64>) -> PyResult<Pending> {
        let (owner, keys) = (&keys.0.owner, keys.0.act()?.clone());
        let (wait, transaction) = (wait(timeout)?, take(self).build()?);
        Ok(Pending::begin(py, owner, async move { keys.transact_task(transaction, wait).await }))
    }
}

impl Transaction {
    fn build(&self) -> PyResult<runtime::Transaction> {
        self.0.iter().try_fold(runtime::Transaction::new(), |all, (key, part)| {
            Ok(match part {
                Part::Version(how, version) => all.when_version(key, *how, *version),
                Part::Value(how, value) => all.when_value(key, *how, value.as_deref()),
                Part::Granted { keys, fence } => all.while_granted(&*keys.get().0.get()?, key, *fence),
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
