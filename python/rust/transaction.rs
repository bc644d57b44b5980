//! Builds a transaction on agreed keys. `bruit._transactions` has validated its parts.

use std::mem::take;

use bruit_core::error::Code;
use bruit_core::runtime::{self, AgreedWrite, Compare, Lifetime};
use pyo3::prelude::*;

use crate::agreed::Agreed;
use crate::errors::error;
use crate::pending::Pending;
use crate::wait::{seconds, wait};

#[pyclass(module = "bruit._native")]
pub struct Transaction(runtime::Transaction);

#[pymethods]
impl Transaction {
    #[new]
    fn new() -> Transaction {
        Transaction(runtime::Transaction::new())
    }

    fn when_version(&mut self, key: &[u8], operator: &str, version: u64) -> PyResult<()> {
        self.0 = take(&mut self.0).when_version(key, compare(operator)?, version);
        Ok(())
    }

    fn when_value(&mut self, key: &[u8], operator: &str, value: Option<&[u8]>) -> PyResult<()> {
        self.0 = take(&mut self.0).when_value(key, compare(operator)?, value);
        Ok(())
    }

    fn while_granted(&mut self, keys: &Agreed, key: &[u8], fence: u64) -> PyResult<()> {
        self.0 = take(&mut self.0).while_granted(keys.keys()?, key, fence);
        Ok(())
    }

    /// A `value` of None deletes the key.
    fn write(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        if_version: Option<u64>,
        ttl: Option<f64>,
        ephemeral: bool,
    ) -> PyResult<()> {
        let lifetime =
            if ephemeral { Lifetime::Ephemeral } else { seconds(ttl)?.map_or(Lifetime::Forever, Lifetime::Ttl) };
        self.0 = take(&mut self.0).write(AgreedWrite::new(key, value).if_version(if_version).lifetime(lifetime));
        Ok(())
    }

    /// Submits the transaction, and leaves this object empty. The result is its revision.
    fn commit(&mut self, py: Python<'_>, keys: &Agreed, timeout: Option<f64>) -> PyResult<Pending> {
        let (keys, wait, transaction) = (keys.keys()?.clone(), wait(timeout)?, take(&mut self.0));
        Ok(Pending::begin(py, async move { keys.transact_task(transaction, wait).await }))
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
