"""Total order among real processes that are killed while they append."""

from __future__ import annotations

import json

from conftest import until

# Keeps five of its own events in flight, and notes every event that its named reader gets.
MEMBER = """
    import itertools, json, sys
    import bruit

    node, run, numbers = bruit.Node(**json.loads(sys.argv[1])).start(), sys.argv[2], itertools.count()
    node.settled(timeout=60)
    orders = node.log("orders", one_order=True)
    orders.append_all([(run, b"%d" % next(numbers)) for _ in range(5)])
    with open(sys.argv[3], "a", buffering=1) as history:
        for event in orders.follow("history"):
            history.write(f"{event.position} {event.topic}/{int(event.data)}\\n")
            event.done()
            if event.topic == run:
                orders.append(b"%d" % next(numbers), topic=run)
                print("ordered", int(event.data))
"""


def test_all_members_read_one_order_although_each_is_killed_in_turn(bruit_cluster, script, tmp_path):
    voter, names = bruit_cluster(1, quorum="n0", quorum_lease="2s"), "abc"

    def start(name, run):
        options = {**voter.options, "name": name, "seeds": voter.seeds(), "data_dir": str(tmp_path / name), "log_level": 0}
        return script(MEMBER, json.dumps(options), f"{name}{run}", str(tmp_path / f"{name}.txt"))

    def history(name):
        """Without the events that were delivered again after a crash, provided that they kept their positions."""
        lines = (tmp_path / f"{name}.txt").read_text().split("\n")[:-1]
        return [line.split() for line in dict.fromkeys(lines)]

    members = [start(name, 0) for name in names]
    for member in members:
        member.expect("ordered 10", 60)
    # One of them is the sequencer.
    for name, member in zip(names, members):
        member.process.kill()
        member.process.wait()
        start(name, 1).expect("ordered 10", 60)

    expected = history("c")
    until(lambda: all(len(history(name)) >= len(expected) for name in names), 60)
    assert all(history(name)[: len(expected)] == expected for name in names)
    positions = [int(position) for position, _ in expected]
    assert positions == sorted(set(positions))
    for run in ["a0", "b0", "c0", "a1", "b1", "c1"]:
        numbers = [int(event[3:]) for _, event in expected if event.startswith(run)]
        assert len(numbers) > 10 and numbers == list(range(len(numbers))), run
