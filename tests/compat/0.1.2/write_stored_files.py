"""Wrote `stored` with the wheel of release 0.1.2 and huey: `python write_stored_files.py stored`.

It is a record of what the files contain. They are archives, because segments are preallocated with zeros, and Git keeps neither
modes nor empty directories.
"""

import datetime
import itertools
import json
import multiprocessing
import os
import pathlib
import subprocess
import sys
import tarfile
import tempfile
import time

import bruit
import bruit.testing

# Durations from 10^9 s mean forever.
DECADES = 30 * 365 * 86_400
OPTIONS = {"bind": "127.0.0.1:0", "profile": "local", "cluster": "stored", "suspicion_mult": 100}


def main():
    target = pathlib.Path(sys.argv[1]).absolute()
    for write in (voters, replicas, workers, signed):
        with tempfile.TemporaryDirectory() as scratch:
            os.chdir(scratch)
            write()
            with tarfile.open(target / f"{write.__name__}.tar.gz", "w:gz") as archive:
                for name in sorted(os.listdir()):
                    archive.add(name, filter=lambda entry: entry.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False))
            os.chdir(target)


def voters():
    a, b, c = nodes = three(quorum="a,b,c", quorum_lease="2s", quorum_recovery="manual", quorum_history="64KiB")
    keys = a.agreed("config")
    keys.write({f"key {n}": b"v" * n for n in range(20)}, timeout=60)
    keys.put(b"\xff\0", b"\0\xff")
    keys.put("lasting", "30 years", ttl=DECADES)
    b.agreed("jobs").run_once("migration", lambda fence: None)
    # Force a compaction: what precedes it is in each store's snapshot record, and what follows in its log.
    for _ in range(400):
        keys.put("filler", bytes(15_000))
    assert all(os.path.getsize(f"{name}/raft") < 4 << 20 for name in "abc")
    since = keys.delete("filler")
    keys.transact(when=[keys.value("key 1") == "v"], then=[bruit.Delete("key 7"), bruit.Put("key 8", "changed", ttl=DECADES)])
    with c.lock("nightly") as lock:
        fence = lock.fence
        c.agreed("config").put("report", "done", while_holding=lock)
    versions = {key: keys.entry(key).version for key in keys.refresh().keys()}
    pathlib.Path("numbers.json").write_text(json.dumps({"since": since, "fence": fence, "versions": versions}))

    logs = [node.log("ordered", one_order=True) for node in nodes]
    with logs[0].follow("audit", timeout=60) as reader:
        for n in range(6):
            logs[n % 3].append(b"%d" % n).wait(2, timeout=60)
            event = next(reader)
            if n == 2:
                event.done()
    time.sleep(2)

    held = b.lock("held")
    held.acquire()
    b.agreed("expiring").put("ephemeral", "", ephemeral=True)
    b.agreed("expiring").put("ttl", "", ttl=2)
    cli("snapshot", "save", "snapshot", "--address", a.address, "--cluster", "stored")
    assert len(b.agreed("expiring").refresh()) == 2
    stop(nodes)


def replicas():
    a, b, c = nodes = three()
    for node in nodes:
        node.map("map"), node.set("set"), node.counter("counter"), node.register("register"), node.flag("flag")
        node.text("text"), node.map_of("carts", "set"), node.log("orders"), node.log("purged")
        node.map("expiring"), node.log("compacted", keep_of_topic=1)
    time.sleep(2)
    a.map("map").update({f"key {n}": b"v" * n for n in range(20)})
    a.map("expiring").put("lasting", "30 years", ttl=DECADES)
    a.map("map").put(b"\xff\0", b"\0\xff").wait(2)
    b.map("map").delete("key 7")
    c.map("map").put("key 8", "by c")
    a.set("set").add("élément")
    b.set("set").add("removed").wait(2)
    c.set("set").remove("removed")
    a.counter("counter").add(5)
    b.counter("counter").add(7)
    c.counter("counter").add(-3, key="debt")
    c.counter("counter").add(9, key="cleared").wait(2)
    a.counter("counter").clear("cleared")
    a.register("register").put("first").wait(2)
    b.register("register").put("second")
    a.flag("flag").enable()
    a.text("text").insert(0, "grüezi, cruel world").wait(2)
    b.text("text").delete(8, 6)
    a.map_of("carts", "set")["ann"].add("apple")
    b.map_of("carts", "set")["ben"].add("fig")

    fill_queue(a.log("orders"))
    for event, _ in zip(a.log("orders").follow("audit"), range(4)):
        event.done()
    b.log("purged").append(b"before").wait(2)
    a.log("purged").purge()
    a.log("purged").append(b"after")
    a.log("compacted").append_all([(topic, b"%d" % n) for n in range(100) for topic in "xy"])
    time.sleep(3)
    stop(nodes)
    cli("store", "backup", "a", "backup")


def fill_queue(log):
    """Jobs 0 and 3 are finished, 1 is a dead letter, 2 has had an attempt, and 4 and 5 were never delivered."""
    log.append_all([("paid", b"%d" % n) for n in range(4)], idempotency_key="batch")
    with log.consume("billing", "paid", ack_timeout=3600, timeout=60) as consumer:
        jobs = {job.data: job for _, job in zip(range(4), consumer)}
        jobs[b"0"].ack(), jobs[b"1"].reject(), jobs[b"3"].ack()
        next(log.follow(topic="dead-letter/", timeout=60))
    log.append(b"4", "paid", idempotency_key="single")
    log.append(b"5", "paid")


def workers():
    """Two workers share a directory. `left` is its state after both have left, and `killed` after both were killed."""
    context = multiprocessing.get_context("spawn")
    for ending in ("left", "killed"):
        barrier = context.Barrier(3, timeout=60)
        processes = [context.Process(target=worker, args=(ending, number, barrier)) for number in range(2)]
        for process in processes:
            process.start()
        barrier.wait()
        time.sleep(3)
        if ending == "left":
            barrier.wait()
        else:
            for process in processes:
                process.kill()
        for process in processes:
            process.join()


def worker(directory, number, barrier):
    from bruit.huey import BruitHuey

    with bruit.worker(directory, quorum_lease="2s", suspicion_mult=100) as node:
        node.map("stock").put(f"item {number}", str(number))
        node.counter("visits").add(number + 1)
        node.agreed("config").put(f"key {number}", str(number))
        if number == 0:
            fill_queue(node.log("orders", keep_events=1000))
            node.cache("pages", max_bytes="1MiB", copies=2)
        else:
            storage = BruitHuey("shop", node=node).storage
            storage.enqueue(b"task")
            storage.add_to_schedule(b"scheduled", datetime.datetime(2200, 1, 1))
            storage.put_data("key", b"value")
        barrier.wait()
        barrier.wait()


def signed():
    """Certificates with roles, signed data, a revocation and a rotated keyring. The private keys protect nothing."""
    authority = bruit.identity("authority")
    for name, role in [("a", "admin"), ("reader", "read-only"), ("stolen", "member")]:
        file = f"{name}.identity"
        certificate = bruit.issue_certificate("authority", bruit.identity(file), name=name, role=role, cluster="stored")
        bruit.install_certificate(file, certificate)
    options = {"identity": "a.identity", "identity_authority": authority, "authorship": "require", "keyring_file": "keyring"}
    with bruit.Node("a", data_dir="a", keys=[b"1" * 32], **options, **OPTIONS) as node:
        node.map("map").put("key", "signed")
        node.log("log").append(b"signed")
        node.revoke(bruit.issue_revocation("authority", bruit.identity("stolen.identity"), cluster="stored"))
        node.install_key(b"2" * 32), node.use_key(b"2" * 32), node.remove_key(b"1" * 32)


def three(**options):
    nodes = []
    for name in "abc":
        nodes.append(bruit.Node(name, data_dir=name, seeds=[node.address for node in nodes], **options, **OPTIONS).start())
    for node in nodes:
        node.wait_for(3, timeout=60)
    return nodes


def stop(nodes):
    """Stop the nodes in isolation, so that none releases a lock or leaves a replica set."""
    for one, other in itertools.combinations(nodes, 2):
        bruit.testing.cut(one, other)
    for node in nodes:
        node.stop()


def cli(*arguments):
    subprocess.run([sys.executable, "-m", "bruit", *arguments], check=True)


if __name__ == "__main__":
    main()
