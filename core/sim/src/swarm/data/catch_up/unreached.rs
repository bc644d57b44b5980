//! The only store is away before any newcomer has a page. Every opening that settles without its data warns, even if it copies a
//! settled replica or restarts. None warns once the store has been back, or is forgotten.

use alloc::format;
use alloc::vec::Vec;

use super::{CONVERGENCE, Checked, FIRST, ITEMS, OUTAGE, Plan, Run, SOURCE};
use crate::NodeIndex;
use crate::disk::Disk;
use bruit_proto::config::Config;
use bruit_proto::rng::Rng;
use bruit_proto::time::Duration;

/// An error describes a broken invariant.
pub fn check(plan: &Plan) -> Checked {
    let (mut rng, mut story) = (Rng::new(plan.seed), Vec::new());
    let mut run = Run::new(plan, rng.chance(1, 2), Config::new());
    play(&mut run, &mut rng, &mut story).map_err(|failure| format!("{failure} (log: {}): {story:?}", run.is_log))
}

fn play(run: &mut Run<'_>, rng: &mut Rng, story: &mut Vec<&'static str>) -> Checked {
    run.add()?;
    run.add_bystander()?;
    run.add_bystander()?;
    run.fill()?;
    // A map whose last replica leaves is parked.
    let ways = ["is killed", "closes", "leaves"];
    let way = ways[rng.index(2 + usize::from(run.is_log))];
    story.push(way);
    match way {
        "is killed" => run.world.kill(SOURCE),
        "closes" => run.world.close(SOURCE, run.id()).map_err(|error| error.text)?,
        _ => run.world.leave_with_data(SOURCE, OUTAGE).map_err(|error| error.text)?,
    }
    run.world.run_for(OUTAGE);
    run.open(FIRST)?;
    if rng.chance(1, 2) {
        story.push("two open together");
        run.world.run_for(Duration::from_micros(1 << rng.below(20)));
        let second = if rng.chance(1, 2) { join(run)? } else { run.open(FIRST + 1).map(|()| FIRST + 1)? };
        expect(run, second, 0, true)?;
    }
    expect(run, FIRST, 0, true)?;
    let mut latest = FIRST;
    for _ in 0..=rng.index(3) {
        run.world.run_for(Duration::from_millis(1 << rng.below(13)));
        if rng.chance(1, 2) {
            story.push("restart");
            run.restart(latest)?;
        } else {
            story.push("join");
            latest = join(run)?;
        }
        expect(run, latest, 0, true)?;
    }
    let items = if way != "closes" && rng.chance(1, 3) {
        story.push("forget");
        run.forget_source();
        0
    } else if way != "closes" && rng.chance(1, 3) {
        story.push("return without the disk");
        run.disks[SOURCE] = Disk::new(run.plan.seed);
        run.restart(SOURCE)?;
        expect(run, SOURCE, 0, true)?;
        0
    } else {
        story.push("return");
        run.restart(SOURCE)?;
        // This one may meet a copy that has not caught up yet.
        let early = join(run)?;
        if settle(run, early)? == (0, false) {
            return Err(format!("n{early} has settled empty as the store returned, and has not warned"));
        }
        run.world.run_for(OUTAGE);
        run.world.kill(SOURCE);
        ITEMS
    };
    run.world.run_for(OUTAGE);
    run.restart(latest)?;
    expect(run, latest, items, false)?;
    let last = join(run)?;
    expect(run, last, items, false)
}

fn join(run: &mut Run<'_>) -> Checked<NodeIndex> {
    run.add().map(|()| run.disks.len() - 1)
}

fn expect(run: &mut Run<'_>, i: NodeIndex, items: u64, must_warn: bool) -> Checked {
    match settle(run, i)? {
        outcome if outcome == (items, must_warn) => Ok(()),
        (found, has_warned) => Err(format!("n{i} has settled with {found} items (warning: {has_warned})")),
    }
}

/// Returns how many items the opening has when it settles, and whether it has warned.
fn settle(run: &mut Run<'_>, i: NodeIndex) -> Checked<(u64, bool)> {
    let end = run.world.now().mono + CONVERGENCE;
    while !run.is_complete(i) {
        run.world.step(end).ok_or_else(|| format!("n{i} never settles"))?;
    }
    let has_warned = run.world.take_told(i).reports.iter().any(|report| report.text.contains("may lack data"));
    Ok((run.len(i), has_warned))
}
