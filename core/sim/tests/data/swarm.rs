//! The data swarm: collections and logs under faults, on the code that real nodes run.

use bruit_sim::swarm::data::{
    Fault, Mutant, Plan, Retention, check_broken_chain, check_call_order, check_damage_in_outage, check_first_read,
    check_job_order, check_last_copy, check_only_store, check_queue_rules, check_restarted_writer, check_second_set,
    check_silent_seed, check_slow_link, check_unreached_source, run,
};

fn assert_passes(plan: &Plan) {
    let outcome = run(plan);
    assert_eq!(outcome.failure, None, "{plan:?}\n{}", outcome.story.join("\n"));
}

#[test]
#[ignore = "slow"]
fn the_first_seeds_keep_all_invariants() {
    crate::seeds(20).for_each(|seed| assert_passes(&Plan::draw(seed)));
}

#[test]
#[ignore = "slow"]
fn signed_data_survives_all_faults_and_a_forger() {
    crate::seeds(4).for_each(|seed| assert_passes(&Plan { is_signed: true, ..Plan::draw(seed) }));
}

#[test]
#[ignore = "slow"]
fn a_restarted_writer_delays_no_write_and_adds_little_metadata() {
    assert_check_passes(check_restarted_writer, crate::seeds(16));
}

#[test]
fn the_last_replica_leaves_and_reports_what_it_drops() {
    assert_check_passes(check_last_copy, crate::seeds(2));
}

#[test]
fn non_blocking_appends_and_purges_take_effect_in_call_order() {
    assert_check_passes(check_call_order, crate::seeds(8));
}

#[test]
fn queues_count_attempts_keep_order_and_retain_unfinished_jobs() {
    assert_check_passes(check_queue_rules, crate::seeds(1));
}

#[test]
#[ignore = "slow"]
fn stores_keep_what_their_clients_have_confirmed() {
    for seed in crate::seeds(4).chain([1_203_447, 1_206_425, 1_309_912]) {
        assert_eq!(bruit_sim::swarm::stores::run_in_edition(seed, None, 1).failure, None, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn so_do_the_stores_that_the_voters_of_edition_2_found() {
    // In 700087 a program opens the map while its store's first sync is in flight.
    for seed in crate::seeds(3).chain([700_087]) {
        assert_eq!(bruit_sim::swarm::stores::run_in_edition(seed, None, 2).failure, None, "seed {seed}");
    }
}

#[test]
fn an_outage_of_the_only_store_loses_nothing() {
    assert_check_passes(check_only_store, crate::seeds(4));
}

#[test]
fn edition_2_opens_nothing_while_the_only_copy_is_out_of_reach() {
    assert_check_passes(check_first_read, crate::seeds(2));
}

/// Only a witness knew of the dead replica's disk; the only witness died; an empty copy counted as a second one; a witness saw
/// the replica return first; a closed empty log stayed a holder; and twice, newcomers met before their seed had answered.
#[test]
#[ignore = "slow"]
fn first_reads_that_once_failed() {
    assert_check_passes(check_first_read, [201_253, 201_627, 300_114, 301_012, 400_860, 401_645, 401_826]);
}

#[test]
fn every_copy_that_has_missed_the_only_store_warns() {
    assert_check_passes(check_unreached_source, crate::seeds(4));
}

#[test]
fn newcomers_warn_of_a_paused_seed_and_catch_up_when_it_resumes() {
    assert_check_passes(check_silent_seed, crate::seeds(32));
}

#[test]
fn every_catch_up_ends_within_one_and_a_half_times_its_bytes() {
    assert_check_passes(check_slow_link, crate::seeds(8));
}

#[test]
fn newcomers_beside_a_closed_store_found_no_second_set() {
    assert_check_passes(check_second_set, crate::seeds(4));
}

/// A newcomer's copy made the bystander forget the keeper, and then that newcomer restarted. In the last three, newcomers kept waiting
/// for a keeper that had restarted without its copy.
#[test]
#[ignore = "slow"]
fn a_keeper_is_awaited_exactly_while_it_may_have_its_copy() {
    assert_check_passes(check_second_set, [196, 1412, 1474, 28_001_497, 2743, 3720, 3814, 33_000_466]);
}

/// The end of a chain of single seeds had not reached the keeper. A newcomer founded a set before that member had answered,
/// or as soon as it had crashed.
#[test]
fn a_chain_of_single_seeds_waits_for_every_witness() {
    assert_check_passes(check_second_set, [52_000_839, 55_003_979]);
}

/// In the listed seeds, a newcomer stopped deferring to its seed because that had restarted, and was now the younger member.
#[test]
fn nobody_founds_in_a_chain_whose_first_seed_is_down() {
    assert_check_passes(check_broken_chain, crate::seeds(2).chain([47, 50, 114]));
}

/// A compacted log lost a segment and its tail. The segment's events returned after their cuts, so ordered readers skipped them.
#[test]
#[ignore = "slow"]
fn a_lost_segment_before_a_lost_tail_returns_in_causal_order() {
    assert_outages_pass([34_002_395]);
}

/// A few events from another partial copy cleared the health check.
#[test]
#[ignore = "slow"]
fn a_stalled_catch_up_stays_visible() {
    assert_outages_pass([26_002_824]);
}

/// A fetch began before the member table showed that its source compacts.
#[test]
fn a_source_with_unknown_retention_is_not_trusted() {
    assert_check_passes(check_only_store, [23_000_049, 23_000_067]);
}

#[test]
#[ignore = "slow"]
fn several_durable_voters_go_down_together() {
    let plans = crate::seeds(4).map(|seed| Plan {
        is_durable: true,
        is_ordered: true,
        has_locks: true,
        has_voter_outages: true,
        ..Plan::draw(seed)
    });
    plans.for_each(|plan| assert_passes(&plan));
}

/// The redial shared an earlier call to the seed, which was about to time out or had reached its previous run.
#[test]
fn a_redial_replaces_a_stale_call() {
    assert_check_passes(check_last_copy, [277, 307]);
}

/// Compaction removed the event on which a damaged one built, and the repair put that before its predecessors.
#[test]
#[ignore = "slow"]
fn a_damaged_event_keeps_its_causal_metadata() {
    assert_check_passes(check_restarted_writer, [80]);
}

/// A newcomer's own empty copy made it forget a dead member that had not opened its stored one.
#[test]
#[ignore = "slow"]
fn a_new_copy_does_not_replace_a_closed_store() {
    [26_001_449, 26_003_549].into_iter().for_each(|seed| assert_passes(&Plan::draw(seed)));
}

fn assert_outages_pass(seeds: impl IntoIterator<Item = u64>) {
    assert_check_passes(check_damage_in_outage, seeds);
}

fn assert_check_passes(check: fn(&Plan) -> Result<(), String>, seeds: impl IntoIterator<Item = u64>) {
    let failure = |seed| Some((seed, check(&Plan::draw(seed)).err()?));
    let failures = Vec::from_iter(seeds.into_iter().filter_map(failure));
    assert!(
        failures.is_empty(),
        "{}",
        failures.iter().map(|(seed, text)| format!("\nseed {seed}: {text}")).collect::<String>()
    );
}

#[test]
#[ignore = "slow"]
fn a_damaged_log_and_its_copies_wait_for_the_intact_replica() {
    assert_outages_pass(crate::seeds(40));
}

/// A lost tail hid a lost segment from the census, and a restart ended the restoration that would have found it.
#[test]
#[ignore = "slow"]
fn a_restoration_survives_a_restart() {
    assert_outages_pass([3085, 4185]);
}

#[test]
#[ignore = "slow"]
fn damaged_records_that_only_a_lost_tail_had_named_return_with_it() {
    assert_outages_pass([1808, 2065, 3496, 6970]);
}

/// The intact replica could not vouch for events that it had never had.
#[test]
#[ignore = "slow"]
fn compaction_during_an_outage_is_no_loss() {
    assert_outages_pass([1048, 1112, 1493, 1859, 2152, 2243, 2491]);
}

/// The mutant makes a sequencer give up on events. Its announcement overtook the gap for them, and a reader ended without one.
#[test]
fn a_repeated_announcement_follows_its_gap() {
    let mutant = Some(Mutant::Log(bruit_proto::log::mutants::Mutant::ResumesWithoutTail));
    let failure = check_damage_in_outage(&Plan { mutant, ..Plan::draw(375) }).unwrap_err();
    assert!(failure.contains("has a gap"), "{failure}");
}

/// The sole replica confirmed a write that it was still holding back, and the checker counted no copy.
#[test]
#[ignore = "slow"]
fn a_sole_replica_is_its_own_majority() {
    assert_passes(&Plan::draw(19_001_348));
}

/// An intact event whose cut was lost ranked too high, and displaced a newer event that the repair brought back.
#[test]
#[ignore = "slow"]
fn a_restored_cut_corrects_the_ranks_of_its_events() {
    assert_passes(&Plan::draw(19_010_500));
}

/// A late answer to an earlier question had brought the events of a full answer, which so looked like the last one.
#[test]
#[ignore = "slow"]
fn a_repair_asks_again_after_an_answer_that_another_has_preempted() {
    assert_passes(&Plan::draw(19_025_769));
}

/// A disk error tore the removal of a superseded event. After a restart, the repair restored it without telling compaction.
#[test]
#[ignore = "slow"]
fn a_mended_event_is_compacted() {
    assert_passes(&Plan::draw(7_300_395));
}

/// A replica fetched a partial copy before it had seen the member table, and concluded that it had asked everybody.
#[test]
#[ignore = "slow"]
fn a_newcomer_without_a_member_table_does_not_complete() {
    [38, 162].into_iter().for_each(|seed| assert_passes(&Plan::draw(seed)));
}

/// A group changes the timing that these seeds depend on.
fn without_group(seed: u64) -> Plan {
    Plan { has_group: false, ..Plan::draw(seed) }
}

/// A newcomer began its log behind the events that retention had removed, and its disk failed before it had recorded that.
#[test]
#[ignore = "slow"]
fn events_that_were_never_stored_do_not_count_as_lost() {
    [611, 704].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// In the first, a newcomer's only seed dies before it answers. In the second, a member acknowledges in the turn in which it loses power.
#[test]
#[ignore = "slow"]
fn seeds_that_once_confirmed_a_false_majority_pass() {
    [2286, 2740].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// Two newcomers took each other's word before their seed, which had a stored copy, had answered. In the last, the seed had opened
/// that copy a moment ago, and the member table did not show it yet.
#[test]
#[ignore = "slow"]
fn newcomers_wait_for_their_seed() {
    [1_001_423, 1_002_065, 1_001_672].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// A copy that had lost all its segments began again like a new one, behind retention.
#[test]
#[ignore = "slow"]
fn a_reader_gets_a_gap_after_the_loss_of_all_segments() {
    [1_000_062, 1_000_305, 1_003_510].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// The count of records hid the loss: first behind records that a full disk could not remove, then behind a tail lost earlier.
#[test]
#[ignore = "slow"]
fn a_compacted_log_notices_a_lost_segment() {
    [1_002_245, 1_002_455].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// A journal was continued after a commit whose fsync had failed. A checkpoint relied on an index that the disk had refused.
#[test]
#[ignore = "slow"]
fn nothing_builds_on_a_failed_write() {
    [1_001_056, 1_002_373].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// A reader saved its place behind compacted events that it had not reported yet. In the last, damage elsewhere cost it several cuts.
#[test]
#[ignore = "slow"]
fn gaps_in_total_order_count_compacted_events() {
    [2_001_033, 2_001_861, 2_002_232].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// The first members to return made a majority, which at once expired the seat of one that returned a moment later.
#[test]
#[ignore = "slow"]
fn a_healing_partition_expires_no_seat() {
    assert_passes(&without_group(2_000_415));
}

/// A member deleted a value from a damaged file, and lost the tombstone to a full disk. The others had dropped its delta.
#[test]
#[ignore = "slow"]
fn a_deleted_orphan_does_not_return() {
    assert_passes(&without_group(2_007_248));
}

/// The reader left out the cut that followed a gap, but the missing event belonged to a later one, which it numbered differently.
#[test]
#[ignore = "slow"]
fn a_gap_does_not_renumber_the_total_order() {
    assert_passes(&without_group(2_008_427));
}

/// A new sequencer caught up behind retention. Its cut omitted a writer whose events another member had not read yet.
#[test]
#[ignore = "slow"]
fn events_that_the_sequencer_never_had_leave_a_gap() {
    assert_passes(&without_group(3_000_632));
}

/// A newcomer stored an event whose predecessors its source had lost, and crashed before its first checkpoint. It never fetched them.
#[test]
#[ignore = "slow"]
fn a_newcomer_takes_no_event_whose_predecessors_are_in_doubt() {
    assert_passes(&without_group(4_002_983));
}

/// A log lost its last segment, appended one event and crashed. Its old index then fitted again, and claimed the lost events.
#[test]
#[ignore = "slow"]
fn an_index_of_lost_records_is_never_trusted_again() {
    assert_passes(&Plan { is_ordered: false, rounds: 2, ..without_group(6_006_554) });
}

/// A put from before a restart had a stamp from a fast clock, passed for an early put, and deleted a concurrent value.
#[test]
#[ignore = "slow"]
fn only_early_puts_replace_what_arrives_later() {
    assert_passes(&without_group(309));
}

/// A member parked a collection of which it had an unopened stored copy, and founded a new replica set with the leaver.
#[test]
#[ignore = "slow"]
fn parking_does_not_hide_a_stored_copy() {
    [9_002_853, 9_009_570].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// An announcement overtook the gap for its event. In the others, a copy had lost announcements, and a newcomer's reader skipped them.
#[test]
#[ignore = "slow"]
fn a_new_reader_in_total_order_skips_nothing() {
    [119, 2238, 3447].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

/// The lost end of a log reached into its stored index. In the second, it had the only records that named the events of a hole.
#[test]
#[ignore = "slow"]
fn events_that_return_with_a_lost_tail_are_no_gap() {
    [157, 347].into_iter().for_each(|seed| assert_passes(&without_group(seed)));
}

#[test]
#[ignore = "slow"]
fn the_invariants_catch_the_mutants_of_replica_sets_and_journals() {
    assert_caught(|mutant| !matches!(mutant, Mutant::Log(_)) && !mutant.is_of_stores());
}

#[test]
#[ignore = "slow"]
fn the_invariants_catch_the_mutants_of_logs() {
    assert_caught(|mutant| matches!(mutant, Mutant::Log(_)) && !mutant.is_of_stores());
}

#[test]
#[ignore = "slow"]
fn the_invariants_catch_the_mutants_of_stores() {
    assert_caught(|mutant| mutant.is_of_stores());
}

fn assert_caught(is_chosen: fn(&Mutant) -> bool) {
    for mutant in Mutant::all().into_iter().filter(is_chosen) {
        crate::mutants::assert_caught("data", mutant, |seed| mutant.find([seed]).is_some());
    }
}

#[test]
fn one_seed_replays_a_locked_ordered_durable_log_through_a_power_cut() {
    let plan = Plan {
        is_durable: true,
        has_locks: true,
        is_ordered: true,
        retention: Retention::All,
        faults: vec![Fault::PowerCut],
        ..without_group(1)
    };
    let outcome = run(&plan);
    assert_eq!(outcome.failure, None);
    for what in ["lock granted", "power lost in a write", "reader resumed", "event in total order"] {
        assert!(outcome.counts.contains_key(what), "no {what}: {:?}", outcome.counts);
    }
    assert_eq!(run(&plan), outcome);
}

/// An event lost to an earlier one of its topic, and the reader saved its place behind it before any event had reported the gap.
#[test]
#[ignore = "slow"]
fn a_resumed_reader_counts_an_event_that_was_superseded_on_arrival() {
    assert_passes(&without_group(11_005_671));
}

/// A lost tail hid the loss of another segment from the census of a compacted log.
#[test]
#[ignore = "slow"]
fn a_compacted_log_that_has_lost_its_tail_seeks_all_that_it_lacks() {
    assert_passes(&Plan::draw(765));
}

/// A member closed its consumer and opened another while a grant was on its way.
#[test]
#[ignore = "slow"]
fn a_grant_in_transit_counts_as_held() {
    [25, 39].into_iter().for_each(|seed| assert_passes(&Plan { rounds: 0, ..Plan::draw(seed) }));
}

/// The hole spanned a jump of positions. The store took its last event for the first position, which left no place for the others.
#[test]
#[ignore = "slow"]
fn a_record_is_not_repaired_at_a_guessed_position() {
    assert_passes(&Plan::draw(12_001_367));
}

/// Only the checkpoint named a writer's last events. Once restored, they were missing from the index, and so from answers to others.
#[test]
#[ignore = "slow"]
fn restored_events_can_be_found() {
    assert_passes(&Plan::draw(13_000_487));
}

/// A member that had missed the broadcast took the deleter's vector from a page, and kept the value.
#[test]
#[ignore = "slow"]
fn a_page_brings_the_deletion_of_an_orphan() {
    assert_passes(&Plan::draw(13_000_979));
}

/// The store reported compacted positions as damaged, and the census counted them in place of lost records.
#[test]
#[ignore = "slow"]
fn damage_does_not_hide_a_loss_in_a_compacted_log() {
    [14_002_980, 14_005_012, 14_009_059].into_iter().for_each(|seed| assert_passes(&Plan::draw(seed)));
}

/// An ordered reader that had caught up without an event began behind later ones, because their cut also listed a removed event.
#[test]
#[ignore = "slow"]
fn a_reader_that_is_ready_skips_no_new_event() {
    assert_passes(&Plan::draw(15_002_321));
}

/// A full disk took the cut of all records, but not the checkpoint that counted the last of them.
#[test]
#[ignore = "slow"]
fn a_cut_without_its_checkpoint_counts_in_a_gap() {
    assert_passes(&Plan::draw(15_005_899));
}

/// The leader seated a voter that was restored from a backup, just before another voter noticed the rollback. The voter took a new id
/// with the same epoch, so the leader never seated it again, and the next failure cost the quorum.
#[test]
#[ignore = "slow"]
fn a_voter_that_is_demoted_after_its_promotion_regains_its_seat() {
    assert_passes(&Plan::draw(16_001_707));
}

/// A page ended at a damaged record, and the repair put that event at an earlier position. The fetch continued behind it, and took
/// the event for compacted.
#[test]
#[ignore = "slow"]
fn a_fetch_gets_an_event_that_a_repair_has_moved() {
    assert_passes(&Plan::draw(16_007_687));
}

/// Another member had already removed a newcomer's first events, and the newcomer adopted that floor. After a restart its index omitted
/// those events, but readers still got them.
#[test]
#[ignore = "slow"]
fn a_newcomers_own_events_count_towards_retention() {
    assert_passes(&Plan::draw(17_003_003));
}

/// The store accepted a later event of the same writer for the first position of a hole, which left no place for the earlier ones.
#[test]
#[ignore = "slow"]
fn a_repair_leaves_room_for_a_writers_earlier_events() {
    assert_passes(&Plan::draw(17_010_256));
}

/// The rebuilt index took lost notes of the total order for events, so `keep_events` hid as many real ones.
#[test]
#[ignore = "slow"]
fn lost_notes_make_no_event_expire() {
    [168, 1000].into_iter().for_each(|seed| assert_passes(&Plan::draw(seed)));
}

/// Damaged events returned at new positions, with the lost tail. `keep_events` counted them twice and removed others.
#[test]
#[ignore = "slow"]
fn events_that_return_with_a_lost_tail_count_once() {
    assert_passes(&Plan::draw(34_003_414));
}

/// Ordered consumer groups rely on the order of the store, even in a log with total order.
#[test]
#[ignore = "slow"]
fn an_ordered_log_stays_causal_after_a_hole_and_a_lost_tail() {
    assert_passes(&Plan::draw(39_001_345));
}

/// Damage to the values erased the floor but not the checkpoint, and expired events returned after their successors.
#[test]
#[ignore = "slow"]
fn a_log_that_loses_its_floor_stays_causal() {
    assert_passes(&Plan::draw(42_001_822));
    assert_passes(&Plan::draw(42_002_212));
}

/// The same, but the damage brought back the index from before the last cut.
#[test]
#[ignore = "slow"]
fn a_log_with_an_outdated_index_stays_causal() {
    assert_passes(&Plan::draw(66_003_646));
}

/// A replica with a short retention answered first, and its events did not name their predecessors.
#[test]
#[ignore = "slow"]
fn an_ordered_group_asks_the_fullest_replica_first() {
    assert_eq!(check_job_order(&Plan::draw(2890)), Ok(()));
}

/// The lost segment was newer than the last checkpoint, so the census did not count its records.
#[test]
#[ignore = "slow"]
fn a_hole_after_the_checkpoint_is_no_compaction() {
    assert_passes(&Plan::draw(44_003_263));
}

/// Under an authority, the members that had forgotten it ignored its pings, which renewed its penalty.
#[test]
#[ignore = "slow"]
fn a_damped_member_returns_although_it_is_forgotten() {
    assert_passes(&Plan::draw(45_001_517));
}

/// The only intact copy of some events has left with its member.
#[test]
#[ignore = "slow"]
fn forgetting_a_holder_ends_a_stalled_repair() {
    assert_passes(&Plan::draw(39_002_756));
}

/// The same for a lost tail. A second member inherits the wait with its catch-up.
#[test]
#[ignore = "slow"]
fn forgetting_a_holder_ends_the_wait_for_a_lost_tail() {
    assert_passes(&Plan::draw(40_002_861));
}

/// A reader was among the events that a repair moved, and went back to one that had expired.
#[test]
#[ignore = "slow"]
fn a_repair_can_repeat_events_but_not_reorder_a_writer() {
    assert_passes(&Plan::draw(18_004_627));
}

/// The others, which call one random address per `heal_interval`, took more than two minutes.
#[test]
#[ignore = "slow"]
fn a_restarted_member_without_seeds_is_found_again() {
    assert_passes(&Plan::draw(18_005_834));
}

/// Only the restored voter and one that is down had the last cuts. With its old Raft store it would form a majority with the third.
#[test]
#[ignore = "slow"]
fn a_restore_during_an_outage_of_the_voters_keeps_the_order() {
    assert_passes(&Plan::draw(56_002_109));
}
