//! What `doctor` and `voters` conclude about the voters from the members' `info`.

use serde_json::Value;

use crate::output;

const NO_VOTER: &str = "no voter reports a Raft leader, because none has answered; start the voters, or if they run, open their ports for TCP too";
const NO_LEADER: &str = "no voter reports a Raft leader; start the missing voters, or if a majority is lost for good, run `bruit voters reset`";

pub fn problems(infos: &[&Value]) -> Vec<String> {
    [slow_disks(infos).or_else(|| no_leader(infos)), pending_change(infos), mixed_voters(infos), old_voters(infos)]
        .into_iter()
        .flatten()
        .collect()
}

/// Slow disks also explain a missing leader, for which `voters reset` would be the wrong remedy.
fn slow_disks(infos: &[&Value]) -> Option<String> {
    let slow = members(infos, |info| info["slow_voter_flush"].is_number())?;
    let longest = infos.iter().filter_map(|info| info["slow_voter_flush"].as_f64()).fold(0.0, f64::max);
    let leader = if no_leader(infos).is_some() {
        "; there is no leader at present, so also check that a majority of the voters runs"
    } else {
        ""
    };
    Some(format!(
        "an fsync of the Raft log takes up to {:.0} ms on {slow}, which delays every write and election; move data_dir to a faster disk{leader}",
        longest * 1000.0
    ))
}

fn no_leader(infos: &[&Value]) -> Option<String> {
    let has_voters = infos.iter().any(|info| names(&info["voters"]).next().is_some());
    (has_voters && !infos.iter().any(|info| info["leader"].is_string())).then(|| why_no_leader(infos).into())
}

/// A reset loses writes, so it is no advice for a group that is merely out of this tool's reach.
pub(super) fn why_no_leader(infos: &[&Value]) -> &'static str {
    let is_voter = |info: &&Value| names(&info["voters"]).any(|name| info["name"] == name);
    if infos.iter().any(is_voter) { NO_LEADER } else { NO_VOTER }
}

pub(super) fn pending_change(infos: &[&Value]) -> Option<String> {
    let info = infos.iter().find(|info| info["proposed_voters"].is_array())?;
    let [proposed, present] = ["proposed_voters", "voters"].map(|field| Vec::from_iter(names(&info[field])).join(","));
    Some(output::plain(&format!(
        "a change of the voters to {proposed} is pending until the new ones have caught up; to cancel it, run `bruit voters set {present}`"
    )))
}

/// Durable and volatile voters together can lose acknowledged writes.
fn mixed_voters(infos: &[&Value]) -> Option<String> {
    let [durable, volatile] = [true, false].map(|is| members(infos, |info| info["durable_voter"] == is));
    Some(format!(
        "only some voters are durable ({}), so restarts can lose agreed keys; set a writable data_dir on {}",
        durable?, volatile?
    ))
}

fn old_voters(infos: &[&Value]) -> Option<String> {
    // Release 0.1.1 does not report this field.
    let is_old = |info: &Value| info.get("durable_voter").is_none();
    let upgraded = infos.iter().filter(|info| !is_old(info));
    let seats: Vec<&str> =
        upgraded.flat_map(|info| names(&info["voters"]).chain(names(&info["proposed_voters"]))).collect();
    let old = members(infos, |info| is_old(info) && seats.iter().any(|&seat| info["name"] == seat))?;
    Some(format!("some present or proposed voters run a release without durability and transactions; upgrade {old}"))
}

/// The names of the matching members, if there are any.
fn members(infos: &[&Value], matches: impl Fn(&Value) -> bool) -> Option<String> {
    let names: Vec<String> = infos.iter().filter(|info| matches(info)).map(|info| output::text(info, "name")).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

fn names(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_mix_of_durable_and_volatile_voters_is_reported() {
        let [a, client, b] = [("a", Some(true)), ("client", None), ("b", Some(false))]
            .map(|(name, is)| json!({ "name": name, "durable_voter": is }));
        assert!(mixed_voters(&[&a, &client, &b]).unwrap().ends_with("data_dir on b"));
        assert_eq!((mixed_voters(&[&a, &client]), mixed_voters(&[&client, &b])), (None, None));
    }

    #[test]
    fn a_proposed_voter_of_an_old_release_is_named() {
        let a = json!({ "name": "a", "durable_voter": true, "leader": "a", "voters": ["a"], "proposed_voters": ["a", "b"] });
        let found = problems(&[&a, &json!({ "name": "b" }), &json!({ "name": "client" })]);
        assert!(
            found.len() == 2 && found[0].ends_with("voters set a`") && found[1].ends_with("upgrade b"),
            "{found:?}"
        );
    }
}
