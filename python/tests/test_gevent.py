"""Under gevent the library uses the threads and locks of the system, whatever was patched, and waits yield."""

from __future__ import annotations

import importlib.util
import os
import signal
import subprocess
import sys

import bruit
import pytest

if importlib.util.find_spec("gevent") is None:
    pytest.skip("gevent is not installed", allow_module_level=True)

SERVICE = """
    import gevent, threading

    ticks = []

    def tick():
        while True:
            ticks.append(1)
            gevent.sleep(0.001)

    gevent.spawn(tick)
    options = dict(bind="127.0.0.1:0", profile="local")
    with bruit.Node("a", **options) as a:
        @a.on_message("echo")
        def echo(message):
            return message.data

        @a.on_event(kinds=bruit.MemberJoined)
        def see(event):
            a.meta["seen"] = event.member.name

        with bruit.Node("b", seeds=[a.address], **options) as b:
            b.wait_for(2, timeout=20)
            print(b.request("a", b"hi", topic="echo", timeout=20).data.decode())
            b.wait_for(lambda members: members.tagged("seen=b"), timeout=20)
            before = len(ticks)
            while len(ticks) < before + 10:
                gevent.sleep(0.001)
            echo.cancel()
    print("stopped")
"""


@pytest.mark.parametrize("order", ["patched first", "imported first"])
def test_a_node_starts_answers_and_lets_greenlets_run(script, order):
    lines = ["import bruit", "from gevent import monkey; monkey.patch_all()"]
    if order == "patched first":
        lines.reverse()
    program = "\n".join("    " + line for line in lines) + SERVICE
    assert script("\n" + program).succeed(50) == "hi\nstopped\n"


WAITS = """
    import os, psutil, sys, gevent.monkey
    if sys.argv[1] == "patched":
        gevent.monkey.patch_all()
    import bruit, bruit.testing

    def meet(wait, satisfy):
        # Without a yield in `wait`, this never returns.
        other = gevent.spawn(satisfy)
        result = wait()
        other.get()
        return result

    def interrupt(wait):
        with gevent.Timeout(0.01, False):
            wait()
            raise AssertionError("the call has returned")

    with bruit.testing.cluster(2, quorum="n0", quorum_lease="2s", inbox_bytes="64KiB", send_queue="64KiB") as (a, b):
        inbox, changes = b.messages("ask"), b.map("m").watch()
        assert meet(inbox.next, lambda: a.send("n1", b"1", topic="ask", reliable=True)).data == b"1"
        assert meet(lambda: a.request("n1", b"", topic="ask", timeout=None), lambda: inbox.next().reply(b"2")).data == b"2"
        assert meet(a.query(b"", topic="ask", timeout=30).next, lambda: inbox.next().reply(b"3")).data == b"3"
        assert meet(changes.next, lambda: a.map("m").put("k", b"4")).value == b"4"
        meet(lambda: a.map("late").put("k", b"").wait(1), lambda: b.map("late"))
        meet(lambda: a.log("log").append(b"", idempotency_key="k").wait(1), lambda: b.log("log"))
        meet(
            lambda: [a.send("n1", bytes(30_000), topic="ask", reliable=True, timeout=30) for _ in range(200)],
            lambda: [inbox.next().topic for _ in range(200)],
        )
        b.on_stream("echo", lambda stream: stream.write(stream.read(1)))
        with a.open_stream("n1", "echo") as stream:
            interrupt(lambda: stream.read(1))
            assert meet(lambda: stream.read(1), lambda: stream.write(b"5")) == b"5"
        interrupt(inbox.next)
        interrupt(lambda: a.request("n1", b"", topic="ask", timeout=None))

        def use(lock):
            with lock:
                gevent.sleep(0)
                return lock.fence

        shared = a.lock("stock")
        with shared:
            interrupt(b.lock("stock").acquire)
            threads = psutil.Process().num_threads()
            users = [gevent.spawn(use, shared if number % 2 else a.lock("stock")) for number in range(100)]
            gevent.idle()
            assert psutil.Process().num_threads() < threads + 10
        assert len({user.get() for user in users}) == 100
        a.stop()
        interrupt(lambda: b.agreed("config").put("k", b"", timeout=None))
"""


@pytest.mark.parametrize("mode", ["patched", "unpatched"])
@pytest.mark.slow
def test_waits_yield_to_other_greenlets(script, mode):
    script(WAITS, mode).succeed(90)


@pytest.mark.unix("gunicorn")
@pytest.mark.skipif(importlib.util.find_spec("gunicorn") is None, reason="gunicorn is not installed")
@pytest.mark.timeout(120)
@pytest.mark.parametrize("options", [["--preload"], []], ids=["preload", "lazy"])
@pytest.mark.slow
def test_gunicorn_with_gevent_workers(tmp_path, options):
    (tmp_path / "app.py").write_text(
        "import os, bruit\n"
        "node = bruit.Node(bind='127.0.0.1:0', profile='local', seeds=[os.environ['SEED']])\n"
        "@node.on_message('ask')\n"
        "def answer(message):\n    return str(os.getpid()).encode()\n"
        "def app(environ, start_response):\n"
        "    start_response('200 OK', [])\n"
        "    return [str(len(node.members().alive)).encode()]\n"
    )
    (tmp_path / "settings.py").write_text(
        "bind = 'unix:app.sock'\nworkers = 2\nworker_class = 'gevent'\n"
        "def post_worker_init(worker):\n    import app\n    app.node.start()\n"
        "def worker_exit(server, worker):\n    import app\n    app.node.leave(timeout=5)\n    app.node.stop()\n"
    )
    with bruit.Node("seed", bind="127.0.0.1:0", profile="local") as seed:
        server = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *options, "-c", "settings.py", "app:app"],
            cwd=tmp_path,
            env={**os.environ, "SEED": seed.address},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        try:
            workers = [member.name for member in seed.wait_for(3, timeout=40).alive if not member.is_local]
            answers = {seed.request(name, b"", topic="ask", timeout=20).data for name in workers}
            assert len(answers) == 2
        finally:
            server.send_signal(signal.SIGTERM)
            said, _ = server.communicate(timeout=40)
        assert server.returncode == 0, said
        assert "Traceback" not in said, said
        assert {member.state for member in seed.members() if member != seed.local} == {bruit.MemberState.LEFT}


def test_a_log_store_that_yields_neither_deadlocks_nor_crashes_the_exit(script):
    program = """
    from gevent import monkey; monkey.patch_all()
    import contextlib, bruit, gevent

    class Store(bruit.LogStore):
        def __init__(self):
            self.records, self.values = {}, {}

        def range(self):
            gevent.sleep(0.002)
            return 0, len(self.records)

        def append(self, position, records):
            gevent.sleep(0.002)
            self.records.update(enumerate(records, position))

        def read(self, position):
            for record in list(self.records.items())[position:]:
                gevent.sleep(0.002)
                yield record

        def set(self, name, value):
            self.values[name] = value

        def get(self, name):
            return self.values.get(name) or None

        cut = remove = None

    node = bruit.Node(bind="127.0.0.1:0", profile="local").start()
    opening = [gevent.spawn(node.log, name, store=Store()) for name in "ab"]
    log, _ = [one.get() for one in opening]
    gevent.joinall([gevent.spawn(log.append, data) for data in "xy"], raise_error=True)
    print(*(event.data.decode() for event in log.read()))

    def append_forever():
        with contextlib.suppress(bruit.StateError):
            while True:
                log.append("z")
                gevent.sleep(0.002)

    gevent.spawn(append_forever)
    gevent.sleep(0)
    """
    assert script(program).succeed(50) == "x y\n"
