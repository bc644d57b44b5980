//! Checks histories of a compare-and-set register for linearizability (Herlihy and Wing 1990), with Porcupine.
//!
//! Standard input is a JSON object that maps each key to its operations. Standard output maps each key to its [`Verdict`].

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation};
use serde::{Deserialize, Serialize};

/// The search is exponential in the worst case. The histories of `make faults` take milliseconds. Chosen.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Deserialize)]
struct Call {
    call: i64,
    /// `None`: the outcome is unknown, so the operation may take effect at any later time, or never.
    done: Option<i64>,
    #[serde(flatten)]
    action: Action,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
enum Action {
    Read { value: Option<String> },
    Put { value: String },
    Cas { expected: Option<String>, value: String },
}

#[derive(Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
enum Verdict {
    Linearizable,
    /// `stuck` is the index of the first operation to return that the longest linearization leaves out.
    Illegal {
        stuck: usize,
    },
    Undecided,
}

#[derive(Clone, Debug)]
struct Step {
    action: Action,
    is_acknowledged: bool,
}

#[derive(Clone)]
struct Register;

impl Model for Register {
    type State = Option<String>;
    type Op = Step;
    type Metadata = ();

    fn init() -> Self::State {
        None
    }

    fn step(state: &Self::State, step: &Step) -> (bool, Self::State) {
        match &step.action {
            Action::Read { value } => (value == state, state.clone()),
            Action::Put { value } => (true, Some(value.clone())),
            Action::Cas { expected, value } if expected == state => (true, Some(value.clone())),
            Action::Cas { .. } => (!step.is_acknowledged, state.clone()),
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let histories: BTreeMap<String, Vec<Call>> = serde_json::from_str(&io::read_to_string(io::stdin())?)?;
    let verdicts: BTreeMap<_, _> = histories.iter().map(|(key, calls)| (key, check(calls))).collect();
    Ok(serde_json::to_writer(io::stdout(), &verdicts)?)
}

fn check(calls: &[Call]) -> Verdict {
    let history: Vec<_> = calls.iter().map(operation).collect();
    match porcupine_rs::check_operations_timeout(&history, SEARCH_TIMEOUT) {
        CheckResult::Ok => Verdict::Linearizable,
        CheckResult::Unknown => Verdict::Undecided,
        CheckResult::Illegal => Verdict::Illegal { stuck: stuck(&history) },
    }
}

fn operation(call: &Call) -> Operation<Register> {
    Operation {
        client_id: None,
        call_time: call.call,
        return_time: call.done.unwrap_or(i64::MAX),
        op: Step { action: call.action.clone(), is_acknowledged: call.done.is_some() },
        metadata: None,
    }
}

fn stuck(history: &[Operation<Register>]) -> usize {
    let (_, info) = porcupine_rs::check_operations_info_timeout(history, SEARCH_TIMEOUT);
    let longest = info.partial_linearizations.iter().flatten().max_by_key(|order| order.len());
    let placed: BTreeSet<_> = longest.into_iter().flatten().collect();
    (0..history.len())
        .filter(|index| !placed.contains(index))
        .min_by_key(|&index| history[index].return_time)
        .expect("an illegal history has no complete linearization")
}
