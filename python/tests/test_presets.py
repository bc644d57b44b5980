"""Every combination of `profile` and `resources` works with every feature, at the largest documented sizes."""

from __future__ import annotations

import os

import bruit
import pytest
from conftest import until

LIMIT = 60


@pytest.mark.parametrize("resources", ["low", "normal", "high"])
@pytest.mark.parametrize("profile", ["local", *(pytest.param(one, marks=pytest.mark.slow) for one in ("lan", "wan"))])
def test_a_preset_works_with_every_feature(profile, resources, tmp_path):
    options = {"bind": "127.0.0.1:0", "profile": profile, "resources": resources, "quorum": "a", "quorum_lease": "2s"}
    large = os.urandom(256 << 10)
    with bruit.Node("a", data_dir=tmp_path, **options) as a, bruit.Node("b", seeds=a.address, **options) as b:
        a.wait_for(2, timeout=LIMIT), b.wait_for(2, timeout=LIMIT)
        # The first round is fetched in a catch-up, and the second is broadcast.
        for key in "early", "late":
            writes = [a.map("map").put(f"{key}{n}", large) for n in range(4)]
            writes += [a.log("log").append_all([(key, large)] * 4), a.set("set").add(key)]
            a.counter("counter").add(1), a.text("text").insert(0, key)
            b.map("map"), b.set("set"), b.log("log"), b.counter("counter"), b.text("text")
            for write in writes:
                write.wait(1, timeout=LIMIT)
        assert (list(b.map("map").values()), len(b.set("set"))) == ([large] * 8, 2)
        until(lambda: (b.counter("counter").value, str(b.text("text"))) == (2, "lateearly"), LIMIT)

        for consumer in [node.log("log").consume("group") for node in (a, b)]:
            a.log("log").append_all([("", large)] * 2)
            assert consumer.next(LIMIT).data == large
            consumer.close()
        ordered = [node.log("ordered", one_order=True) for node in (a, b)]
        ordered[0].append(large)
        assert ordered[1].follow("reader").next(LIMIT).data == large

        caches = [node.cache("cache") for node in (a, b)]
        for n in range(8):
            caches[0].set(str(n), large)
            assert caches[1].get(str(n)) == large

        with b.lock("lock", timeout=LIMIT):
            b.agreed("keys").put("key", large[:15_000], timeout=LIMIT)
        assert a.agreed("keys").get("key", consistent=True, timeout=LIMIT) == large[:15_000]

        heard = []
        b.on_message("news", lambda message: heard.append(message.data))
        b.on_message("echo", lambda request: request.reply(request.data))
        assert a.request("b", large, topic="echo", timeout=LIMIT).data == large
        a.broadcast(b"all", topic="news"), a.send("b", large, topic="news", timeout=LIMIT)
        until(lambda: set(heard) == {b"all", large}, LIMIT)
