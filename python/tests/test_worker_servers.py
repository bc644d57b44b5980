"""Workers under real web servers: their reloads, recycling and forks."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import shlex
import sys
import types

import bruit
import psutil
import pytest
from bruit._workers import servers as hooks
from conftest import until
from servers import reserved_port
from web_server import Server

APP = """
import contextlib, json, os, signal, sys, threading, time
import bruit, bruit.jobs

node = bruit.worker("state", quorum_lease="1s", profile="local", edition=int(os.environ.get("EDITION", 1)))
PAGES = [f"/{number}" for number in range(100)]

# granian's main thread waits without a timeout, so it misses a signal that arrives just as the wait begins.
def wake_main_thread():
    while True:
        time.sleep(1)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGURG)

if "granian" in sys.modules:
    signal.signal(signal.SIGURG, lambda *_: None)
    threading.Thread(target=wake_main_thread, daemon=True).start()

@bruit.jobs.every(node, "200ms")
def tick():
    node.map("shop").put("job", str(os.getpid()))

def answer(path):
    fence, shop = 0, node.map("shop")
    if path == "/write":
        shop.put("sale", "on")
        node.log("orders").append(b"17")
        node.cache("pages", timeout=60).set_many(dict.fromkeys(PAGES, "<html>"))
    elif path == "/lock":
        with contextlib.suppress(bruit.LostError), node.lock("stock", timeout=30) as lock:
            fence = lock.fence
    data = [shop.get("sale", b"").decode(), len(node.log("orders"))]
    if path == "/pages":
        data = len(node.cache("pages", timeout=60).get_many(PAGES))
    return json.dumps({"pid": os.getpid(), "fence": fence, "job": int(shop.get("job", 0)), "data": data}).encode()

def wsgi(environ, start_response):
    start_response("200 OK", [])
    return [answer(environ["PATH_INFO"])]

async def asgi(scope, receive, send):
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": answer(scope["path"])})
"""

GUNICORN = "gunicorn app:wsgi --workers 2 --bind unix:web"
UWSGI = "pyuwsgi --module app:wsgi --master --processes 2 --http-socket web --need-app --disable-logging"
UWSGI += f" --binary-path {sys.executable}"  # A reload would otherwise leave the virtual environment.
UWSGI += " --hook-master-start 'unix_signal:15 gracefully_kill_them_all'"
SERVERS = {
    "sync": f"{GUNICORN} --max-requests 20",
    "threads": f"{GUNICORN} --threads 2 --preload",
    "gevent": f"{GUNICORN} --worker-class gevent --preload",
    "granian": "granian app:wsgi --interface wsgi --workers 2 --uds web",
    "uwsgi": UWSGI,
    "uwsgi-lazy": f"{UWSGI} --lazy-apps",
    "uvicorn": "uvicorn app:asgi --workers 2 --uds web --lifespan off --no-access-log --timeout-worker-healthcheck 60",
}


def check_reload(web, reload):
    first = until(lambda: web.ask("/lock"), 90)
    writer = until(lambda: web.ask("/write"), 60)["pid"]
    until(lambda: reload() or not psutil.pid_exists(int(writer)), 90)
    later = until(lambda: web.ask("/lock"), 90)
    assert later["fence"] > first["fence"]
    until(lambda: (seen := web.ask("/")) and seen["data"] == ["on", 1] and seen["job"] not in (0, writer), 60)


@pytest.mark.unix("SIGHUP")
@pytest.mark.parametrize(("server", "edition"), [*((server, 2) for server in SERVERS), ("sync", 1), ("uvicorn", 1), ("uwsgi", 1)])
@pytest.mark.slow
def test_locks_data_caches_and_jobs_survive_a_reload(tmp_path, server, edition):
    (tmp_path / "app.py").write_text(APP)
    with Server(tmp_path, *shlex.split(SERVERS[server]), EDITION=str(edition)) as web:
        check_reload(web, functools.cache(web.reload))
        assert until(lambda: web.ask("/pages"), 60)["data"] == 100
    assert edition == 2 or any(int(path.read_text()) for path in tmp_path.glob("state/slots/*/departure"))
    with bruit.worker(tmp_path / "state") as node:
        assert (node.map("shop")["sale"], len(node.log("orders"))) == (b"on", 1)


@pytest.mark.slow
def test_djangos_development_server_reloads(tmp_path):
    (tmp_path / "app.py").write_text(APP)
    (tmp_path / "settings.py").write_text("SECRET_KEY = 'test'\nDEBUG = True\nWSGI_APPLICATION = 'app.wsgi'\n")
    with contextlib.ExitStack() as stack:
        port = reserved_port(stack)
        with Server(tmp_path, "django", "runserver", f"127.0.0.1:{port}", "--settings", "settings", port=port) as web:
            check_reload(web, (tmp_path / "app.py").touch)


@pytest.mark.slow
def test_a_cache_survives_uvicorn_workers_that_are_recycled_together(tmp_path):
    (tmp_path / "app.py").write_text(APP)
    with Server(tmp_path, *SERVERS["uvicorn"].replace("60", "10").split(), "--limit-max-requests", "1") as web:
        pids = {until(lambda: web.ask("/write"), 90)["pid"]}
        while len(pids) < 3:
            answer = until(lambda: web.ask("/pages"), 90)
            assert answer["data"] == 100
            pids.add(answer["pid"])


def test_a_signal_during_recycling_means_that_no_successor_comes(monkeypatch):
    class Uvicorn:
        should_exit = False
        config = types.SimpleNamespace(workers=2)

        async def shutdown(self):
            assert hooks.is_recycled()
            self.should_exit = True

    monkeypatch.setattr(hooks, "_stopping_uvicorn", None)
    hooks._wrap_shutdown(Uvicorn)
    asyncio.run(Uvicorn().shutdown())
    assert not hooks.is_recycled()


@pytest.mark.unix("fork")
def test_a_forked_process_that_ends_normally_hands_its_entries_over(tmp_path, script):
    code = """
    import multiprocessing, sys, bruit
    def serve():
        global node
        node = bruit.worker(sys.argv[1])
        node.cache("pages", timeout=60).set_many(dict.fromkeys(map(str, range(100)), b""))
    child = multiprocessing.get_context("fork").Process(target=serve)
    child.start()
    child.join()
    """
    with bruit.worker(tmp_path) as node:
        script(code, str(tmp_path)).succeed(120)
        assert len(node.cache("pages", timeout=60).get_many(map(str, range(100)))) == 100
