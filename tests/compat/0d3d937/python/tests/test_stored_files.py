"""The files that release 0d3d937 stored open whole. ../../write_stored_files.py says what they contain."""

import pathlib
import shutil

import bruit
import pytest
from bruit.projections import Projection
from conftest import alone

FILES = pathlib.Path(__file__).parents[5] / "core" / "tests" / "formats" / "1" / "0d3d937"


@pytest.fixture
def files(tmp_path):
    return pathlib.Path(shutil.copytree(FILES, tmp_path / "files"))


def starts(files, **options):
    """The node that wrote the files, twice: the second start opens a copy of what the first one has migrated."""
    with alone("a", cluster="stored", data_dir=files / "data", **options) as node:
        yield node
    with alone("a", cluster="stored", data_dir=shutil.copytree(files / "data", files / "again"), **options) as node:
        yield node


def numbers(events, count):
    return [int(next(events).data) for _ in range(count)]


def test_every_kind_of_collection(files):
    expected = {f"key {n}": b"v" * n for n in range(100) if n not in (7, 9)}
    expected.update({"key 8": b"by b", "\udcff\0": b"\0\xff", "expiring": b"later"})
    for node in starts(files):
        assert dict(node.map("map")) == expected
        assert set(node.set("set")) == {"élément", "by b"}
        assert dict(node.counter("counter")) == {"": 12, "debt": -3}
        assert node.register("register").values == [b"second"]
        assert node.flag("flag")
        assert str(node.text("text")) == "grüezi, world"
        assert {name: set(cart) for name, cart in node.map_of("carts", "set").items()} == {"ann": {"apple"}, "ben": {"fig"}}
        assert node.rate("rate", window=3600).add(0) in (0, 3), "its window ends an hour after the files were written"


def test_a_log_and_its_named_reader(files):
    for node in starts(files):
        orders = node.log("orders")
        assert len(orders) == 12
        events = orders.follow(timeout=20)
        assert [(event.member, event.topic, int(event.data), event.missing) for _, event in zip(range(12), events)] == [
            *(("a", "paid" if n % 2 else "sent", n, 0) for n in range(10)),
            ("b", "paid", 10, 0),
            ("a", "sent", 11, 0),
        ]
        assert numbers(orders.follow("billing", timeout=20), 8) == list(range(4, 12))


def test_logs_with_retention(files):
    for node in starts(files):
        compacted = node.log("compacted", keep_of_topic=1)
        events = [event for _, event in zip(range(len(compacted)), compacted.follow(timeout=20))]
        assert len(events) < 10 and {event.topic: event.data for event in events} == {"a": b"99", "b": b"99"}

        kept = []
        for event in node.log("trimmed", keep_events=100).follow("slow", timeout=20):
            assert kept or event.missing != 0, "retention has overtaken this reader"
            kept.append(int(event.data))
            if kept[-1] == 10_000:
                break
        assert len(kept) >= 100 and kept == list(range(10_001 - len(kept), 10_001))


def test_a_log_in_total_order(files):
    for node in starts(files, quorum="a", quorum_lease="1s"):
        ordered = node.log("ordered", one_order=True)
        assert numbers(ordered.follow(timeout=20), 6) == list(range(6))
        assert numbers(ordered.follow("audit", timeout=20), 3) == [3, 4, 5]


def test_a_projection_continues_from_its_snapshot(files):
    def count(counts, event):
        counts[event.topic] = counts.get(event.topic, 0) + 1

    for node in starts(files):
        orders = node.log("orders")
        counts = Projection(orders, dict, count, path=files / "projection.json")
        assert counts.state == {"sent": 5, "paid": 6}
        counts.take(next(orders.follow(position=counts.position, timeout=20)))
        assert (counts.state, counts.missing) == ({"sent": 6, "paid": 6}, 0)


def test_a_remembered_member_is_found_again(files):
    with alone("b", cluster="stored", bind="127.13.37.2:17946"), alone("a", cluster="stored", remember=files / "members") as a:
        a.wait_for(lambda members: "b" in members, timeout=30)


def test_identities_and_their_certificates(files):
    for name in ("authority", "identity-a", "identity-b"):
        (files / name).chmod(0o600)
    authority = (files / "authority.pub").read_text()
    assert bruit.identity(files / "authority") == authority
    options = {"cluster": "stored", "keys": [bruit.generate_key()], "identity_authority": authority}
    with alone("a", identity=files / "identity-a", **options) as a:
        with alone("b", identity=files / "identity-b", seeds=[a.address], **options) as b:
            b.wait_for(lambda members: "a" in members, timeout=30)
