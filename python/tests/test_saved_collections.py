"""The disk holds what a replica shows: after catch-ups, rewrites, kills and disk errors."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import bruit
import bruit.aio
import pytest
from conftest import alone, until


def content(node: bruit.Node) -> tuple[Any, ...]:
    return (
        node.map("prices").snapshot(),
        sorted(node.set("tags")),
        node.counter("sold").value,
        node.rate("calls", 3600).add(0),
        str(node.text("notes")),
        sorted(node.map_of("carts", "set")["ann"]),
    )


def change(node: bruit.Node, generation: int) -> None:
    node.map("prices").update({f"item {n}": str(generation) for n in range(generation, generation + 3)})
    node.map("prices").pop(f"item {generation - 1}", None)
    for tags in (node.set("tags"), node.map_of("carts", "set")["ann"]):
        tags.discard(str(generation - 1))
        tags.add(str(generation))
    node.counter("sold").add(2)
    node.rate("calls", 3600).add()
    node.text("notes").insert(0, f"{generation},")


def test_what_a_member_learns_by_catching_up_survives_its_restart(tmp_path: Path) -> None:
    with alone("source") as source:
        for generation in range(3):
            change(source, generation)
            with alone(f"mirror {generation}", data_dir=tmp_path) as mirror:
                content(mirror)
                mirror.join(source.address, 10)
                until(lambda mirror=mirror: content(mirror) == content(source), 30)
            with alone(data_dir=tmp_path) as restarted:
                assert content(restarted) == content(source)


WRITER = """
import bruit, itertools, sys
node = bruit.Node(bind="127.0.0.1:0", data_dir=sys.argv[1]).start()
accounts = node.map("accounts")
for generation in itertools.count(1):
    for n in range(40):
        accounts[f"account {n}"] = (b"%d " % generation).ljust(30_000)
    if generation % 3 == 0:
        print(generation, flush=True)
        if not sys.stdin.readline():
            break
node.stop()
"""


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.slow
def test_writes_during_a_rewrite_survive_a_stop_and_a_kill_leaves_an_earlier_state(tmp_path: Path, is_killed: bool) -> None:
    command = [sys.executable, "-c", WRITER, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:
        assert writer.stdin is not None and writer.stdout is not None
        files: list[int] = []
        last = int(writer.stdout.readline())
        while len(files) < 2:
            print(file=writer.stdin, flush=True)
            files += [file.stat().st_ino for file in tmp_path.glob("*.bruit") if [file.stat().st_ino] != files[-1:]]
            last = int(writer.stdout.readline())
        if is_killed:
            writer.kill()
    with alone(data_dir=tmp_path) as node:
        generations = [int(node.map("accounts")[f"account {n}"].split()[0]) for n in range(40)]
    if is_killed:
        # The writer may have been in the middle of a generation.
        assert generations == sorted(generations, reverse=True) and generations[0] - generations[-1] <= 1
    else:
        assert generations == [last] * 40


FULL_DISK = """
import bruit, resource, sys, time
node = bruit.Node(bind="127.0.0.1:0", data_dir=sys.argv[1]).start()
node.map("prices")["early"] = b"1"
node.map("prices").close()
resource.setrlimit(resource.RLIMIT_FSIZE, (4096, resource.RLIM_INFINITY))
node.map("prices")["large"] = bytes(100_000)
while not node.stats()["collections_unsaved"]:
    time.sleep(0.01)
if sys.argv[2] == "recovers":
    resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
try:
    node.stop()
except bruit.IoError as error:
    print(error)
"""


@pytest.mark.unix("setrlimit")
@pytest.mark.parametrize("disk", ["recovers", "stays full"])
def test_stop_flushes_after_a_disk_error_or_says_that_it_cannot(tmp_path: Path, disk: str) -> None:
    command = [sys.executable, "-c", FULL_DISK, str(tmp_path), disk]
    said = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout
    with alone(data_dir=tmp_path) as node:
        keys = sorted(node.map("prices"))
    if disk == "recovers":
        assert (said, keys) == ("", ["early", "large"])
    else:
        assert "map-prices-" in said and "File too large" in said and keys == ["early"]


LITTLE_ROOM = """
import bruit, os, resource, sys, time
node = bruit.Node(bind="127.0.0.1:0", data_dir=sys.argv[1]).start()
prices = node.map("prices")
prices.put("large", bytes(100_000)).wait(0, durable=True, timeout=30)
[file] = [entry.path for entry in os.scandir(sys.argv[1]) if entry.name.endswith(".bruit")]
resource.setrlimit(resource.RLIMIT_FSIZE, (os.path.getsize(file) + 100, resource.RLIM_INFINITY))
# No new file can be created, which stands for the lack of room for one.
os.mkdir(file.removesuffix(".bruit") + ".new")
written = prices.put("late", bytes(1000))
while not node.stats()["collections_unsaved"]:
    time.sleep(0.01)
resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
written.wait(0, durable=True, timeout=30)
os._exit(0)
"""


@pytest.mark.unix("setrlimit")
def test_a_failed_write_is_repeated_without_a_new_file(tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-c", LITTLE_ROOM, str(tmp_path)], capture_output=True, check=True, timeout=90)
    with alone(data_dir=tmp_path) as node:
        assert sorted(node.map("prices")) == ["large", "late"]


@pytest.mark.native("the deletion of open files")
def test_close_and_the_end_of_a_with_block_raise_if_changes_are_lost(tmp_path: Path) -> None:
    with pytest.raises(bruit.IoError, match="set-tags"), alone(data_dir=tmp_path / "data") as node:
        shutil.rmtree(tmp_path / "data")
        node.map("prices")["apple"] = b"1"
        with pytest.raises(bruit.IoError, match="map-prices"):
            node.map("prices").close()
        node.set("tags").add("new")
    assert node.state == bruit.NodeState.STOPPED


@pytest.mark.native("the deletion of open files")
def test_an_asyncio_node_raises_too(tmp_path: Path) -> None:
    async def main() -> None:
        async with bruit.aio.Node(bind="127.0.0.1:0", data_dir=tmp_path / "data") as node:
            shutil.rmtree(tmp_path / "data")
            node.set("tags").add("new")

    with pytest.raises(bruit.IoError, match="set-tags"):
        asyncio.run(main())


@pytest.mark.parametrize("writes_again", [False, True])
@pytest.mark.native("the deletion of open files")
def test_a_file_that_was_removed_meanwhile_is_written_again(tmp_path: Path, writes_again: bool) -> None:
    with alone(data_dir=tmp_path) as node:
        flags = node.map("flags")
        flags["before"] = b"1"
        until(lambda: [file for file in tmp_path.glob("map-*.bruit") if b"before" in file.read_bytes()])[0].unlink()
        if writes_again:
            flags["after"] = b"2"
        shown = flags.snapshot()
    with alone(data_dir=tmp_path) as node:
        assert node.map("flags").snapshot() == shown


def test_a_file_that_was_truncated_to_nothing_opens_with_a_warning(tmp_path: Path) -> None:
    with alone("a", data_dir=tmp_path) as node:
        node.map("data")["key"] = "value"
    (path,) = tmp_path.glob("*.bruit")
    path.write_bytes(b"")
    with alone("a", data_dir=tmp_path) as node:
        assert len(node.map("data")) == 0 and node.stats()["collection_files_damaged"] == 1
