"""Caches survive a time without workers, and never return what a later write has replaced."""

from __future__ import annotations

import concurrent.futures
import contextlib
import shutil

import bruit
import pytest
from conftest import flocked, until

PAGES = {f"/{number}": b"%d" % number for number in range(1000)}

WRITER = """
import sys, time, bruit
node = bruit.worker(sys.argv[1], edition=int(sys.argv[2]))
node.cache("pages", copies=2, timeout=60).set("/0", "new")
print("up")
time.sleep(150)
"""


@pytest.fixture(params=[1, 2], ids=["edition 1", "edition 2"])
def edition(request):
    return request.param


def fill(directory, edition):
    with bruit.worker(directory, edition=edition) as node:
        node.cache("pages", copies=2, timeout=60).set_many(PAGES)


def read(directory, edition):
    with bruit.worker(directory, edition=edition) as node:
        return node.cache("pages", timeout=60).get_many(PAGES)


def test_the_last_worker_leaves_its_entries_to_the_next(tmp_path, edition):
    with bruit.worker(tmp_path, edition=edition) as last, bruit.worker(tmp_path, edition=edition) as first:
        first.cache("pages", timeout=60).set_many(PAGES)
        last.cache("sessions").set("brief", "", ttl=0.001)
        last.cache("sessions").set("lasting", "", ttl=1000)
        before = last.cache("sessions").entry("lasting").ttl
    for _ in range(2):
        assert read(tmp_path, edition) == PAGES
    with bruit.worker(tmp_path, edition=edition) as node:
        assert node.cache("sessions").entry("lasting").ttl < before and node.cache("sessions").get("brief") is None


def test_saved_entries_do_not_return_after_a_crash(tmp_path, script, edition):
    fill(tmp_path, edition)
    (writer := script(WRITER, str(tmp_path), str(edition))).expect("up", 90)
    writer.kill()
    assert read(tmp_path, edition) == {}


def test_saved_entries_are_dropped_if_a_worker_of_the_earlier_release_has_run(tmp_path):
    fill(tmp_path, 1)
    shutil.copy(tmp_path / "caches", tmp_path / "ignored")
    with bruit.worker(tmp_path) as node:
        node.cache("pages", timeout=60).clear()
    shutil.move(tmp_path / "ignored", tmp_path / "caches")
    assert read(tmp_path, 1) == {}


def test_a_damaged_file_is_a_miss(tmp_path):
    fill(tmp_path, 2)
    saved = (tmp_path / "caches").read_bytes()
    (tmp_path / "caches").write_bytes(saved[:-1] + b"!")
    assert read(tmp_path, 2) == {}


def test_nothing_is_saved_while_a_suspended_worker_may_serve_again(tmp_path, script):
    with bruit.worker(tmp_path, edition=2, profile="local", leave_timeout=1, log_level=50) as node:
        (writer := script(WRITER, str(tmp_path), "2")).expect("up", 90)
        writer.pause()
        node.wait_for(lambda members: "worker-1" not in [member.name for member in members.alive], timeout=90)
        node.cache("pages", timeout=60).set_many(PAGES)
    assert not (tmp_path / "caches").exists()


@pytest.mark.unix("flock")
def test_entries_are_saved_although_a_voter_that_has_moved_is_still_listed(tmp_path):
    node = bruit.worker(tmp_path, edition=2)
    node.cache("pages", timeout=60).set_many(PAGES)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with flocked(listing := tmp_path / "addresses/former-voter.bruit-node"):
            listing.write_text("127.0.0.1:1")
            left = pool.submit(node.__exit__, None, None, None)
            until(lambda: left.done() or is_locked(tmp_path / "gate"), 60)
        left.result()
    assert read(tmp_path, 2) == PAGES


@pytest.mark.unix("flock")
def test_entries_are_saved_although_a_worker_that_has_left_is_still_a_member(tmp_path):
    node = bruit.worker(tmp_path, edition=2)
    node.cache("pages", timeout=60).set_many(PAGES)
    meta, key = dict(node.member(node.name).meta), (tmp_path / "key").read_text().strip()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with bruit.join("worker-9", bind="127.0.0.1:0", seeds=node.address, keys=key, meta=meta):
            until(lambda: len(node.members().tagged("worker.catalog")) == 2, 60)
            left = pool.submit(node.__exit__, None, None, None)
            until(lambda: left.done() or is_locked(tmp_path / "gate"), 60)
        left.result()
    assert read(tmp_path, 2) == PAGES


def is_locked(path):
    with contextlib.suppress(BlockingIOError), flocked(path):
        return False
    return True


def test_a_killed_worker_causes_no_error_and_no_miss_with_two_copies(tmp_path, script, edition):
    (victim := script(WRITER, str(tmp_path), str(edition))).expect("up", 90)
    with bruit.worker(tmp_path, edition=edition, leave_timeout=1) as node:
        cache = node.cache("pages", timeout=60)
        until(lambda: (stats := cache.stats()).is_settled and stats.members == 2, 60)
        cache.set_many(PAGES)
        victim.process.kill()
        for key, value in list(PAGES.items())[:100]:
            assert cache.get(key) == value and cache.incr(key) == int(value) + 1 and cache.delete(key)


def test_a_worker_that_starts_after_a_kill_does_not_wait_for_the_victim(tmp_path, script):
    # It cannot declare the victim dead in time, nor get its own proof of the exit.
    options = {"edition": 2, "probe_interval": "10m", "leave_timeout": 1}
    with bruit.worker(tmp_path, **options) as node:
        cache = node.cache("pages", copies=2, timeout=60)
        with bruit.worker(tmp_path, **options):
            (victim := script(WRITER, str(tmp_path), "2")).expect("up", 90)
        until(lambda: (stats := cache.stats()).is_settled and stats.members == 2, 60)
        cache.set_many(PAGES)
        victim.process.kill()
        victim.process.wait()
        with bruit.worker(tmp_path, **options) as newcomer:
            assert newcomer.cache("pages", timeout=60).get_many(PAGES) == PAGES
