"""examples/python/shop.py under real servers, through a reload and a killed worker."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import shutil
import signal
import time

import psutil
import pytest
import websocket
from conftest import until
from servers import reserved_port
from web_server import Server

EXAMPLE = pathlib.Path(__file__).parents[2] / "examples" / "python" / "shop.py"

# uvicorn kills a worker that fails its health check, and waits just as long for one that is killed during a check.
COMMANDS = {
    "uvicorn": "shop:app --workers 2 --timeout-worker-healthcheck 45 --port {}",
    "gunicorn": "shop:app --workers 2 --worker-class uvicorn.workers.UvicornWorker --bind 127.0.0.1:{}",
}


class Visitor:
    """A WebSocket client that reconnects until it reaches a worker that is not among `others`."""

    def __init__(self, stack, web, user, *others):
        def connect():
            self.socket = websocket.WebSocket()
            with contextlib.suppress(ConnectionError, websocket.WebSocketException, json.JSONDecodeError):
                self.socket.connect(f"ws://127.0.0.1:{web.port}/live/{user}", timeout=60)
                self.worker = json.loads(self.socket.recv())["worker"]
                if self.worker not in [other.worker for other in others]:
                    return stack.callback(self.socket.shutdown)
            self.socket.shutdown()
            time.sleep(0.05)  # Leaves the CPU to a worker that is starting.

        until(connect, 90)

    def expect(self, **news):
        until(lambda: json.loads(self.socket.recv()) == news, 60)


@pytest.mark.unix("SIGHUP")
@pytest.mark.parametrize("server", COMMANDS)
@pytest.mark.slow
def test_the_shop_survives_a_reload_and_a_killed_worker(server, tmp_path, monkeypatch):
    def prices():
        return [until(lambda item=item: web.ask(f"/prices/{item}"), 60)["cents"] for item in range(20)]

    def check(number, **visitors):
        assert prices() == first_prices
        assert web.ask(f"/orders/tea-{number}?user=zoe", "POST") == {"remaining": 3 - number}
        for visitor in visitors.values():
            visitor.expect(invoice=[number, f"tea-{number} for zoe"])
        for user, speaker in visitors.items():
            speaker.socket.send("hello")
            for visitor in visitors.values():
                visitor.expect(chat=f"{user}: hello")
        for visitor in visitors.values():
            visitor.expect(online=list(visitors))

    monkeypatch.setenv("no_proxy", "127.0.0.1")
    shutil.copy(EXAMPLE, tmp_path)
    # The cache waits 10 s for a new worker. On a busy machine these imports alone take longer, so gunicorn's master does them.
    (tmp_path / "gunicorn.conf.py").write_text("import fastapi, bruit.fastapi, bruit.jobs, uvicorn.protocols.websockets.auto\n")
    with contextlib.ExitStack() as stack:
        port = reserved_port(stack)
        web = stack.enter_context(Server(tmp_path, server, *COMMANDS[server].format(port).split(), port=port))
        ann = Visitor(stack, web, "ann")
        bob = Visitor(stack, web, "bob", ann)
        first_prices = prices()
        check(1, ann=ann, bob=bob)

        web.reload()
        until(lambda: not any(psutil.pid_exists(old.worker) for old in (ann, bob)), 90)
        cat = Visitor(stack, web, "cat")
        dan = Visitor(stack, web, "dan", cat)
        check(2, cat=cat, dan=dan)

        os.kill(cat.worker, signal.SIGKILL)
        check(3, dan=dan)
        Visitor(stack, web, "eve", cat, dan)
        assert "Too Many Requests" in web.ask("/orders/tea?user=zoe", "POST")
