"""Workers of web servers. The servers run the programs of docs/guides/web-frameworks.md."""

from __future__ import annotations

import asyncio
import os
import pathlib
import queue
import re
from typing import Any

import bruit
import bruit.aio
import pytest
from conftest import alone, until
from web_server import Server

PAGE = (pathlib.Path(__file__).parents[2] / "docs" / "guides" / "web-frameworks.md").read_text(encoding="utf-8")


def from_page(name: str, folder: pathlib.Path) -> None:
    """Write a program of the page into a file: the first one after the file's name."""
    text = re.search(rf"`{re.escape(name)}`.*?```python\n(.*?)```", PAGE, re.DOTALL)
    assert text, f"docs/guides/web-frameworks.md has no {name}"
    workers = (folder / "workers").as_posix()
    (folder / name).write_text(text[1].replace("/var/lib/shop", workers).replace("timeout=5", "timeout=20"))


def alive(members: dict[str, Any]) -> int:
    return sum(member["state"] == "alive" for member in members["members"])


@pytest.mark.timeout(120)
@pytest.mark.slow
def test_fastapi_workers_find_each_other_and_share_flags(tmp_path):
    pytest.importorskip("fastapi")
    from_page("app.py", tmp_path)
    with (tmp_path / "app.py").open("a") as app:
        app.write("v2, inner = FastAPI(), FastAPI()\napp.mount('/v2', v2)\nv2.mount('/inner', inner)\ninner.get('/')(flags)\n")
    with Server(tmp_path, "uvicorn", "app:app", "--workers", "2", "--uds", "web") as web:
        until(lambda: (seen := web.ask("/cluster/members")) and alive(seen) == 3, 90)
        assert web.ask("/flags/sale?value=on", "PUT") is None
        # Whichever worker answers. On a busy machine one may learn late that the other has the map.
        until(lambda: all(web.ask("/flags") == {"sale": "on"} for _ in range(10)), 60)
        until(lambda: web.ask("/v2/inner/") == {"sale": "on"}, 60)
        until(lambda: web.ask("/cluster/healthz") == "ok\n", 60)
        assert "\nbruit_healthy 1\n" in web.ask("/cluster/metrics")


@pytest.mark.unix("gunicorn")
@pytest.mark.timeout(120)
def test_django_workers_find_each_other_and_share_flags(tmp_path):
    pytest.importorskip("django")
    for name in ("cluster.py", "wsgi.py", "views.py"):
        from_page(name, tmp_path)
    (tmp_path / "settings.py").write_text(
        "SECRET_KEY = 'test'\nDEBUG_PROPAGATE_EXCEPTIONS = True\nROOT_URLCONF = 'urls'\nALLOWED_HOSTS = ['*']\n"
    )
    (tmp_path / "urls.py").write_text("import views\nfrom django.urls import path\nurlpatterns = [path('flags', views.flags)]\n")
    with bruit.worker(tmp_path / "workers") as watcher:
        command = ("gunicorn", "--workers", "2", "--bind", "unix:web", "wsgi:application")
        with Server(tmp_path, *command, DJANGO_SETTINGS_MODULE="settings") as web:
            watcher.wait_for(4, timeout=90)
            assert web.ask("/flags?name=sale&value=on", "PUT") == {"sale": "on"}
            until(lambda: all(web.ask("/flags") == {"sale": "on"} for _ in range(10)), 60)
        # They have left, and did not just end.
        watcher.wait_for(lambda members: [member.state for member in members].count("left") == 2, timeout=60)


def test_the_first_lookup_on_the_same_machine_waits_for_the_nodes_own_entry(tmp_path):
    """An empty first result once left two workers unable to confirm writes for half a minute."""
    results: queue.Queue[list[str]] = queue.Queue()

    class Slow(bruit.SameMachine):
        def __call__(self) -> list[str]:
            results.put(found := super().__call__())
            return found

        def enter(self, address: str) -> Any:
            with pytest.raises(queue.Empty):
                results.get(timeout=0.3)
            return super().enter(address)

    with alone("a", seeds=Slow(tmp_path)) as a:
        assert results.get(timeout=20) == [a.address]
        with alone("b", seeds=bruit.SameMachine(tmp_path)) as b:
            a.wait_for(2, timeout=20)
            flags = a.map("flags"), b.map("flags")
            flags[0].put("sale", b"on").wait("all", timeout=20)


def test_the_node_of_an_application_is_there_while_it_runs():
    starlette = pytest.importorskip("starlette.applications")
    import bruit.fastapi
    from starlette.requests import Request

    app = starlette.Starlette(lifespan=bruit.fastapi.lifespan(bind="127.0.0.1:0", name="a"))
    request = Request({"type": "http", "app": app})
    with pytest.raises(bruit.StateError, match="lifespan"):
        bruit.fastapi.node(request)

    async def run():
        async with app.router.lifespan_context(app):
            node = bruit.fastapi.node(request)
            assert (node.name, node.state) == ("a", "running")
        assert node.state == "stopped"

    asyncio.run(run())


def test_an_entry_of_a_process_that_was_killed_is_deleted(tmp_path, script):
    code = """
    import sys, time, bruit
    with bruit.Node(bind="127.0.0.1:0", seeds=bruit.SameMachine(sys.argv[1])) as node:
        print("at", node.address)
        time.sleep(3600)
    """
    workers = bruit.SameMachine(tmp_path / "new" / "folder", "127.0.0.1:1")
    assert workers() == ["127.0.0.1:1"]
    (tmp_path / "new" / "folder" / "notes").touch()
    child = script(code, str(tmp_path / "new" / "folder"))
    address = child.expect("at ")
    assert workers() == [address, "127.0.0.1:1"]
    child.process.kill()
    child.process.wait()
    assert workers() == ["127.0.0.1:1"]
    assert os.listdir(tmp_path / "new" / "folder") == ["notes"], "files of others stay"


def test_a_folder_that_cannot_be_used_is_an_error_at_once(tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(OSError):
        bruit.SameMachine(tmp_path / "file")


def test_a_stopped_node_has_no_entry(tmp_path):
    workers = bruit.SameMachine(tmp_path)
    with alone("a") as a:
        a.configure(seeds=workers)
        assert workers() == [a.address]
    assert os.listdir(tmp_path) == []
