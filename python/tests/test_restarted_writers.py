"""What a writer's restarts cost the other replicas, in time and in space."""

from __future__ import annotations

import json

import pytest
from conftest import alone, until
from test_log_retention import stored

# Writes while it is offline, and then joins.
WRITER = """
    import json, sys, time
    import bruit

    options = json.loads(sys.argv[1])
    with bruit.Node(**{**options, "seeds": []}) as node:
        node.log("orders").append(b"unsent")
        node.map("flags").settled(60).put("unsent", b"")
    with bruit.Node(**options, open="log:orders,map:flags"):
        print("joined")
        time.sleep(300)
"""


def test_unsent_writes_reach_all_replicas_without_periodic_anti_entropy(bruit_cluster, script, tmp_path):
    cluster = bruit_cluster(4, sync_interval="10m")
    copies = [copy for node in cluster for copy in (node.log("orders"), node.map("flags"))]
    until(lambda: all(copy.is_complete for copy in copies), 60)
    options = {**cluster.options, "name": "writer", "seeds": cluster.seeds(), "data_dir": str(tmp_path), "log_level": 0}
    script(WRITER, json.dumps(options)).expect("joined", 60)
    until(lambda: all(len(copy) == 1 for copy in copies), 60)


@pytest.mark.parametrize("overwrites", [False, True])
@pytest.mark.slow
def test_a_compacted_log_grows_linearly_with_its_openings_and_keeps_their_order(tmp_path, overwrites):
    openings = 300
    with alone("a", data_dir=tmp_path, keep_of_topic=1) as node:
        for topic in range(openings):
            log = node.log("settings")
            log.append(b"", topic=str(topic))
            log.close()
        if overwrites:
            node.log("settings").append_all([(str(topic), b"") for topic in range(1, openings - 1)])
    # An event that names all earlier writers would average 1,350 bytes.
    assert len(stored(tmp_path).replace(b"\0", b"")) < openings * 700
    with alone("a", data_dir=tmp_path, keep_of_topic=1) as node:
        events = list(node.log("settings").read(timeout=60))
        by_topic = {int(event.topic): event for event in events}
        assert len(events) == len(by_topic) == openings
        assert node.log("settings").compare(by_topic[0], by_topic[openings - 1]) == "before"
