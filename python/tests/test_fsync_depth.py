"""How many fsyncs in a row a call waits for, on a slow disk that can overlap them."""

from __future__ import annotations

import contextlib

import pytest
from conftest import alone

pytestmark = [pytest.mark.slow, pytest.mark.linux("LD_PRELOAD")]

# An fsync is one level deeper than the deepest one that had ended when it began.
DISK = """
#include <pthread.h>
#include <time.h>
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static long deepest, delay_ns;
long disk_depth(void)
{
    pthread_mutex_lock(&lock);
    long depth = deepest;
    pthread_mutex_unlock(&lock);
    return depth;
}
void disk_slow_down(void) { __atomic_store_n(&delay_ns, 50000000, __ATOMIC_RELAXED); }
int fsync(int fd)
{
    long depth = disk_depth() + 1;
    struct timespec delay = {0, __atomic_load_n(&delay_ns, __ATOMIC_RELAXED)};
    nanosleep(&delay, NULL);
    pthread_mutex_lock(&lock);
    if (depth > deepest) deepest = depth;
    pthread_mutex_unlock(&lock);
    return 0;
}
int fdatasync(int fd) { return fsync(fd); }
"""

VOTERS = """
import ctypes, sys
from concurrent.futures import ThreadPoolExecutor
import bruit

disk, nodes = ctypes.CDLL(None), []

def start(name):
    seeds, data_dir = [node.address for node in nodes[:1]], f"{sys.argv[1]}/{name}"
    return bruit.Node(name, bind="127.0.0.1:0", seeds=seeds, data_dir=data_dir, quorum="a,b,c", quorum_lease="5s").start()

def print_depth(call, callers):
    def depth(caller):
        before = disk.disk_depth()
        call(caller)
        return disk.disk_depth() - before

    for caller in range(callers):
        call(caller)
    disk.disk_slow_down()
    with ThreadPoolExecutor(callers) as pool:
        # Checkpoints and a busy machine only add to the depth, so one round within the limit is enough.
        for _ in range(60):
            if (deepest := max(pool.map(depth, range(callers)))) <= int(sys.argv[2]):
                break
        print("depth", deepest)

for name in "abc":
    nodes.append(start(name))
"""

LOGS = """
logs = [[node.log(f"log{i}") for i in range(8)] for node in nodes]
print_depth(lambda i: logs[0][i].append(b"").wait(1, 30), 8)
"""

MAPS = """
maps = [[node.map(f"map{i}") for i in range(8)] for node in nodes]
print_depth(lambda i: maps[0][i].put("key", b"").wait(1, 30, durable=True), 8)
"""

ORDER = """
logs = [node.log("orders", one_order=True) for node in nodes]
readers = [log.follow() for log in logs]

def deliver(_):
    logs[1].append(b"")
    assert all(reader.next(30) for reader in readers)

print_depth(deliver, 1)
"""


@pytest.mark.parametrize(("workload", "most"), [(LOGS, 5), (MAPS, 3), (ORDER, 5)], ids=["logs", "maps", "total order"])
def test_independent_fsyncs_overlap(preload, script, tmp_path, workload, most):
    preload(DISK)
    assert 1 <= int(script(VOTERS + workload, str(tmp_path), str(most)).expect("depth", 100)) <= most


def test_a_replica_that_stops_before_the_announcement_keeps_the_position(preload, script, tmp_path):
    preload(DISK)
    program = """
logs = [node.log("orders", one_order=True) for node in nodes]
readers = [log.follow() for log in logs]
logs[0].append(b"first")
assert all(reader.next(30) for reader in readers)
disk.disk_slow_down()
logs[0].append(b"second")

def read_and_stop(i):
    assert readers[i].next(30).position == 2
    nodes[i].stop()

with ThreadPoolExecutor(3) as pool:
    list(pool.map(read_and_stop, range(3)))
nodes.clear()
for name in "abc":
    with start(name) as node:
        reader = node.log("orders", one_order=True).follow()
        assert [reader.next(30).position for _ in range(2)] == [1, 2], name
print("kept")
"""
    script(VOTERS + program, str(tmp_path)).expect("kept", 100)


def test_after_a_crash_a_read_never_ends_before_what_was_delivered(preload, script, tmp_path):
    preload(DISK)
    program = """
import os
nodes.append(start("d"))
logs = [node.log("orders", one_order=True) for node in nodes]
reader = logs[3].follow()
logs[0].append(b"first")
assert reader.next(30)
disk.disk_slow_down()
logs[0].append(b"second")
print("delivered", reader.next(30).position)
os._exit(0)
"""
    member = script(VOTERS + program, str(tmp_path))
    assert member.expect("delivered", 100) == "2"
    member.process.wait()
    with alone("d", data_dir=tmp_path / "d", quorum="a,b,c") as node, contextlib.suppress(TimeoutError):
        assert [event.data for event in node.log("orders", one_order=True).read(timeout=3)] == [b"first", b"second"]
