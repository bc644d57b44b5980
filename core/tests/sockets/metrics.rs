//! The metrics of a real node: their format, and the table in docs/reference/metrics.md. `BRUIT_UPDATE=1` rewrites the table.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;

use crate::support::{LIMIT, Witness, calm, config, eventually, set};
use bruit_core::MemberState;
use bruit_core::runtime::{Stats, Wait};

/// One metric, as the text describes it.
struct Family {
    name: String,
    kind: String,
    help: String,
    samples: Vec<Sample>,
}

/// Its name, labels and value.
type Sample = (String, Vec<(String, String)>, f64);

impl Family {
    fn value(&self, label: &str) -> f64 {
        let labelled = self.samples.iter().find(|(_, labels, _)| labels.iter().any(|(_, value)| value == label));
        labelled.or(self.samples.first().filter(|_| label.is_empty())).unwrap().2
    }
}

/// Reads the text format 0.0.4 strictly: each metric has a HELP and a TYPE, and its samples follow at once.
fn parse(text: &str) -> Vec<Family> {
    let mut families: Vec<Family> = Vec::new();
    assert!(text.ends_with('\n'));
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').unwrap();
            assert!(families.iter().all(|family| family.name != name), "{name} comes twice");
            let (name, help) = (name.to_owned(), help.to_owned());
            families.push(Family { name, kind: String::new(), help, samples: Vec::new() });
            continue;
        }
        let family = families.last_mut().unwrap();
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap();
            assert!(name == family.name && family.samples.is_empty() && family.kind.is_empty(), "{line}");
            kind.clone_into(&mut family.kind);
            continue;
        }
        let (head, value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = head.split_once('{').unwrap_or((head, "}"));
        let end = name.strip_prefix(&*family.name).unwrap_or_else(|| panic!("{line} stands under {}", family.name));
        assert!(end.is_empty() || family.kind == "histogram" && ["_bucket", "_sum", "_count"].contains(&end), "{line}");
        let labels = labels.strip_suffix('}').unwrap();
        // No value of this test has a comma or a quote in it.
        let label = |pair: &str| {
            let (label, value) = pair.split_once('=').unwrap();
            (label.to_owned(), value.trim_matches('"').to_owned())
        };
        let labels = labels.split(',').filter(|pair| !pair.is_empty()).map(label).collect();
        family.samples.push((name.to_owned(), labels, value.parse().unwrap()));
    }
    families
}

/// Two members, of which the first votes.
fn pair() -> [Witness; 2] {
    let mut first = config("a", &[]);
    set(&mut first, "quorum", "a");
    set(&mut first, "http", "0");
    for (option, file) in [("http_cert", "cert"), ("http_key", "key")] {
        set(&mut first, option, &format!("{}/tests/samples/certificates/{file}.pem", env!("CARGO_MANIFEST_DIR")));
    }
    calm(&mut first);
    let a = Witness::start(&first);
    let mut second = config("b", &[&a.address()]);
    calm(&mut second);
    let b = Witness::start(&second);
    for node in [&a, &b] {
        eventually("they know each other", || node.alive() == 2, || node.describe());
    }
    [a, b]
}

fn families(node: &Witness) -> Vec<Family> {
    parse(&node.node.metrics().unwrap())
}

fn find<'a>(families: &'a [Family], name: &str) -> &'a Family {
    families.iter().find(|family| family.name == name).unwrap_or_else(|| panic!("{name} is missing"))
}

#[test]
fn metrics_tell_of_members_round_trips_and_the_voters() {
    let [a, b] = pair();
    a.node.ping("b", Wait::For(LIMIT)).unwrap();
    let is_led = |families: &[Family]| find(families, "bruit_quorum_is_leader").value("") == 1.0;
    eventually("the only voter leads", || is_led(&families(&a)), || a.node.metrics().unwrap());
    let probes = |families: &[Family]| find(families, "bruit_probe_rtt_seconds").samples.last().unwrap().2;
    eventually("a probe was acknowledged", || probes(&families(&a)) > 0.0, || a.node.metrics().unwrap());
    // On a busy machine b may be suspected for a moment, or the two may have compared their lists too early.
    let mut found = Vec::new();
    let is_quiet = || {
        found = families(&a);
        let is_one = |name| find(&found, name).value("") == 1.0;
        find(&found, "bruit_members").value("alive") == 2.0 && is_one("bruit_views") && is_one("bruit_healthy")
    };
    eventually("both are alive, and agree", is_quiet, || a.node.metrics().unwrap());
    for family in &found {
        assert_eq!(family.kind == "counter", family.name.ends_with("_total"), "{}", family.name);
        assert!(!family.samples.is_empty() && family.help.ends_with('.'), "{}", family.name);
    }
    let members = find(&found, "bruit_members");
    assert_eq!(MemberState::ALL.map(|state| members.value(state.name())), [2.0, 0.0, 0.0, 0.0]);
    let buckets = &find(&found, "bruit_probe_rtt_seconds").samples;
    assert!(buckets[..buckets.len() - 2].windows(2).all(|pair| pair[0].2 <= pair[1].2), "buckets are cumulated");
    assert!(find(&found, "bruit_received_bytes_total").value("udp") > 0.0);
    assert!(families(&b).iter().all(|family| !family.name.starts_with("bruit_quorum_has")), "only voters know it");

    // A member that leaves is counted as one that has left. The node that left is not healthy any more.
    b.node.leave(Wait::For(LIMIT)).unwrap();
    let left = || find(&families(&a), "bruit_members").value("left");
    eventually("b has left", || left() == 1.0, || a.describe());
    assert_eq!(find(&families(&b), "bruit_healthy").value(""), 0.0);
}

#[test]
fn every_counter_is_a_metric() {
    let [a, _b] = pair();
    let samples: usize = families(&a).iter().map(|family| family.samples.len()).sum();
    // The sum of the rejected packets is no metric. These are no counters: 2 infos, healthy, 22 checks, a certificate, 4 states, 17 of the histogram, 3 of voters.
    assert_eq!(samples, Stats::all().len() - 1 + 2 + 1 + 22 + 1 + 4 + 17 + 3);
}

#[test]
fn the_page_lists_all_metrics_and_no_name_disappears() {
    const HEAD: &str = "| Metric | Type | Labels | Description |\n|---|---|---|---|\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
    let page = fs::read_to_string(path).unwrap();
    let (text, old) = page.split_once(HEAD).expect("the page ends with the table");
    let [a, _b] = pair();
    let _consumer = a.node.log("jobs").unwrap().consume("workers", Default::default()).unwrap();
    let mut table = String::new();
    let mut names = BTreeSet::new();
    for Family { name, kind, help, samples } in families(&a) {
        let mut labels: Vec<(String, Vec<String>)> = Vec::new();
        for (label, value) in samples.into_iter().flat_map(|(_, labels, _)| labels) {
            match labels.iter_mut().find(|(known, _)| *known == label) {
                Some((_, values)) => values.push(value),
                None => labels.push((label, vec![value])),
            }
        }
        let has_any_values = name == "bruit_info" || name.starts_with("bruit_group_");
        let shown = labels.iter().map(|(label, values)| match has_any_values || label == "le" || label == "option" {
            true => format!("`{label}`"),
            false => format!("`{label}`: {}", values.join(", ")),
        });
        let shown = shown.collect::<Vec<_>>().join("; ");
        writeln!(table, "| `{name}` | {kind} | {shown} | {help} |").unwrap();
        names.insert(name);
    }
    for name in old.lines().filter_map(|line| line.split('`').nth(1)) {
        assert!(names.contains(name), "{name} is on the page, so dashboards may use it: it has to stay");
    }
    if std::env::var_os("BRUIT_UPDATE").is_some_and(|v| v == "1") {
        return fs::write(path, format!("{text}{HEAD}{table}")).unwrap();
    }
    assert!(old == table, "docs/reference/metrics.md differs: run BRUIT_UPDATE=1 cargo test --test runtime metrics::");
}
