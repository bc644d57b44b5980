//! The workloads of `make bench-scaling`.

#[path = "../../benches/scaling/workloads/mod.rs"]
mod workloads;

#[test]
#[ignore = "slow"]
fn the_scaling_workloads_verify_their_results_in_a_small_cluster() {
    for (name, workload) in workloads::WORKLOADS {
        for (label, values) in workload(5) {
            assert!(!values.is_empty() && values.iter().all(|&value| value > 0.0), "{name}: {label}: {values:?}");
        }
    }
}
