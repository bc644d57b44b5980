"""Backends share their process's worker, and start it at their first use."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import bruit
import bruit.cachelib
import bruit.channels
import bruit.django
import bruit.limits
import pytest
from conftest import until


def test_threads_backends_and_the_application_share_one_worker(tmp_path):
    backends = [bruit.django.Cache(tmp_path, {}) for _ in range(8)]
    assert not any(tmp_path.iterdir())
    with ThreadPoolExecutor(8) as threads:
        assert sum(threads.map(lambda cache: asyncio.run(cache.aadd("first", 1)), backends)) == 1
    with pytest.raises(bruit.InvalidError, match="differs in cluster"):
        bruit.worker(tmp_path, cluster="other")
    with bruit.worker(f"{tmp_path}/.") as node:
        assert 0 < node.cache("django").entry(":1:first").ttl <= 300
        assert bruit.limits.Storage(f"bruit://{tmp_path}").check() and bruit.channels.ChannelLayer(tmp_path).node is node
        with pytest.raises(bruit.InvalidError, match="differs in cluster"):
            bruit.cachelib.Cache(tmp_path, cluster="other").get("k")
    assert [slot.name for slot in tmp_path.glob("slots/*")] == ["0"]


@pytest.mark.unix("fork")
def test_a_short_command_and_its_forked_child_lose_no_entry(tmp_path, script):
    code = """
    import multiprocessing, sys, bruit, bruit.django

    def increment():
        for key in range(50):
            cache.incr(key)

    bruit.worker(sys.argv[1], cluster="shop", log_level=40)
    cache = bruit.django.Cache(sys.argv[1], {"OPTIONS": {"timeout": 60}})
    increment()
    child = multiprocessing.get_context("fork").Process(target=increment)
    child.start()
    child.join()
    """
    with bruit.worker(tmp_path, cluster="shop"):
        cache = bruit.django.Cache(tmp_path, {"OPTIONS": {"timeout": 60}})
        cache.set_many(dict.fromkeys(range(50), 0))
        script(code, str(tmp_path)).succeed(120)
        assert cache.get_many(range(50)) == dict.fromkeys(range(50), 2)


COMMAND = """
import sys, time, bruit.cachelib
cache = bruit.cachelib.Cache(sys.argv[1], timeout=60)
cache.set_many(dict.fromkeys(map(str, range(200)), 1))
print("stored")
time.sleep(120)
"""


@pytest.mark.parametrize("is_first", [False, True], ids=["after the server", "before it"])
def test_a_command_that_is_killed_takes_no_entry_along(tmp_path, script, is_first):
    def start():
        (command := script(COMMAND, str(tmp_path))).expect("stored", 90)
        return command

    command = start() if is_first else None
    with bruit.worker(tmp_path, profile="local", leave_timeout=1) as node:
        command, cache = command or start(), node.cache("cachelib", timeout=60)
        until(lambda: (stats := cache.stats()).is_settled and (stats.members, stats.entries) == (2, 200), 60)
        command.kill()
        assert len(cache.get_many(map(str, range(200)))) == 200


@pytest.mark.slow
def test_a_backend_takes_a_share_in_a_server_or_once_the_application_asks_for_the_worker(tmp_path, script):
    code = """
    import socketserver, sys, time, bruit, bruit.cachelib
    def use(*_):
        bruit.cachelib.Cache(sys.argv[1], timeout=60).get("key")
    if sys.argv[2] == "server":
        socketserver.BaseServer(None, use).finish_request(None, None)
    else:
        use()
        bruit.worker(sys.argv[1])
    time.sleep(120)
    """
    with bruit.worker(tmp_path, leave_timeout=1) as node:
        cache = node.cache("cachelib", timeout=60)
        cache.set_many(dict.fromkeys(map(str, range(1000)), b""))
        others = [script(code, str(tmp_path), kind) for kind in ("server", "application")]
        # A third, and not a half.
        until(lambda: (stats := cache.stats()).is_settled and stats.entries < 440, 60)
        for other in others:
            other.kill()


@pytest.mark.unix("fork")
def test_a_pool_that_is_terminated_loses_no_entry(tmp_path, script):
    code = """
    import multiprocessing, sys, warnings, bruit.cachelib
    warnings.simplefilter("ignore", DeprecationWarning)
    cache, keys = bruit.cachelib.Cache(sys.argv[1], timeout=60), [*map(str, range(200))]
    def store(key):
        cache.set(key, 1)
    cache.set("first", 1)
    with multiprocessing.get_context("fork").Pool(2) as pool:
        pool.map(store, keys)
    print("kept", cache.get_many(*keys).count(1))
    """
    assert script(code, str(tmp_path)).expect("kept", 90) == "200"


@pytest.mark.unix("fork")
def test_a_forked_child_reaches_its_parents_websockets(tmp_path, script):
    code = """
    import asyncio, json, multiprocessing, sys, bruit.channels, bruit.socketio
    layer, manager = bruit.channels.ChannelLayer(sys.argv[1]), bruit.socketio.Manager(sys.argv[1], write_only=True)
    def emit():
        manager.emit("news", 1)
        asyncio.run(layer.group_send("room", {"type": "news"}))
    channel, emits = asyncio.run(layer.new_channel()), manager.node.messages("socketio/socketio")
    asyncio.run(layer.group_add("room", channel))
    multiprocessing.get_context("fork").Process(target=emit).start()
    assert asyncio.run(layer.receive(channel)) == {"type": "news"}
    assert json.loads(next(emits).data)["host_id"] != manager.host_id
    print("received")
    """
    script(code, str(tmp_path)).expect("received", 90)
