"""Wrote core/tests/formats/1/0d3d937 with the wheel of that release: `python write_stored_files.py DIRECTORY`.

It is a record of what the files contain. python/tests/test_stored_files.py opens them.
"""

import pathlib
import sys
import time

import bruit
from bruit.projections import Projection

CENTURY = 100 * 365 * 86_400
OPTIONS = {"profile": "local", "cluster": "stored", "quorum": "a", "quorum_lease": "1s"}
root = pathlib.Path(sys.argv[1])


def count(counts, event):
    counts[event.topic] = counts.get(event.topic, 0) + 1


def until(condition):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.01)


a = bruit.Node("a", bind="127.0.0.1:0", data_dir=root / "data", remember=root / "members", **OPTIONS).start()
b = bruit.Node("b", bind="127.13.37.2:17946", seeds=[a.address], **OPTIONS).start()
a.wait_for(2, timeout=60)

# Both members open everything before the first write, so the files have deltas of two writers.
for node in (a, b):
    node.map("map"), node.set("set"), node.counter("counter"), node.register("register"), node.flag("flag")
    node.text("text"), node.map_of("carts", "set"), node.rate("rate", window=3600), node.log("orders")
    node.log("ordered", one_order=True)
time.sleep(2)

a.map("map").update({f"key {n}": b"v" * n for n in range(100)})
a.map("map").put(b"\xff\0", b"\0\xff")
a.map("map").put("expiring", b"later", ttl=CENTURY)
a.map("map").delete("key 7").wait(1, timeout=60)
b.map("map").put("key 8", b"by b")
b.map("map").delete("key 9").wait(1, timeout=60)
a.set("set").add("élément")
a.set("set").add("removed")
a.set("set").remove("removed")
b.set("set").add("by b").wait(1, timeout=60)
a.counter("counter").add(5)
a.counter("counter").add(-3, key="debt")
b.counter("counter").add(7).wait(1, timeout=60)
a.register("register").put("first").wait(1, timeout=60)
b.register("register").put("second").wait(1, timeout=60)
a.flag("flag").enable()
a.text("text").insert(0, "grüezi, cruel world").wait(1, timeout=60)
b.text("text").delete(8, 6).wait(1, timeout=60)
a.map_of("carts", "set")["ann"].add("apple")
b.map_of("carts", "set")["ben"].add("fig").wait(1, timeout=60)
a.rate("rate", window=3600).add(3)

orders = a.log("orders")
orders.append_all([("paid" if n % 2 else "sent", b"%d" % n) for n in range(10)]).wait(1, timeout=60)
b.log("orders").append(b"10", topic="paid").wait(1, timeout=60)
for event, _ in zip(orders.follow("billing"), range(4)):
    event.done()
Projection(orders, dict, count, path=root / "projection.json").catch_up(60).save()
orders.append(b"11", topic="sent")

with a.log("ordered", one_order=True).follow("audit", timeout=60) as reader:
    for n in range(6):
        (a, b)[n % 2].log("ordered", one_order=True).append(b"%d" % n).wait(1, timeout=60)
        event = next(reader)
        if n == 2:
            event.done()

compacted = a.log("compacted", keep_of_topic=1)
compacted.append_all([(topic, b"%d" % n) for n in range(100) for topic in "ab"])
until(lambda: len(compacted) < 10)

trimmed = a.log("trimmed", keep_events=100)
trimmed.append(b"0")
next(trimmed.follow("slow")).done()
for start in range(1, 10_001, 100):
    trimmed.append_all([("", b"%d" % n) for n in range(start, start + 100)])
until(lambda: len(trimmed) < 10_000)

time.sleep(2)
a.stop()
b.stop()

authority = bruit.identity(root / "authority")
for name in "ab":
    bruit.certify(root / "authority", root / f"identity-{name}", name=name, cluster="stored", lifetime=CENTURY)
(root / "authority.pub").write_text(authority)
