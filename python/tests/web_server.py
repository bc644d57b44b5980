"""Runs gunicorn, uvicorn or Django's development server in a test."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
from typing import Any

import psutil
from conftest import until


class Server(http.client.HTTPConnection):
    """A web server that listens at the Unix socket `web` in its folder, or at a loopback `port`."""

    def __init__(self, folder: pathlib.Path, *command: str, port: int = 0, **environment: str) -> None:
        if "--uds" in command and not hasattr(socket, "AF_UNIX"):
            with socket.create_server(("127.0.0.1", 0)) as probe:
                port = probe.getsockname()[1]
            command = tuple({"--uds": "--port", "web": str(port)}.get(word, word) for word in command)
        super().__init__("127.0.0.1", port, timeout=60)
        self._folder = folder
        self._log = (folder / "output").open("w+")
        scripts = {
            "uvicorn": pathlib.Path(__file__).with_name("run_uvicorn.py"),
            "pyuwsgi": pathlib.Path(sys.executable).with_name("pyuwsgi"),
        }
        program = [str(scripts[command[0]])] if command[0] in scripts else ["-m", command[0]]
        hook = ["--hook-accepting", "print:"] if command[0] == "pyuwsgi" else []
        self._process = subprocess.Popen(
            [sys.executable, *program, *command[1:], *hook],
            cwd=folder,
            env={**os.environ, **environment},
            stdout=self._log,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )

    def connect(self) -> None:
        if self.port:
            return super().connect()
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(str(self._folder / "web"))

    def ask(self, path: str, method: str = "GET") -> Any:
        """The answer of any worker: None as long as none listens."""
        try:
            # Each request has a connection of its own, so the workers take turns.
            self.request(method, path, headers={"Connection": "close"})
            answer = self.getresponse()
            text = answer.read().decode()
            return json.loads(text) if answer.status == 200 and text[0] in "{[n" else text
        except (FileNotFoundError, ConnectionError, http.client.IncompleteRead):
            return None
        finally:
            self.close()

    def _takes_signals(self) -> bool:
        """A uWSGI worker ignores signals while it loads the application, and the master then waits for it forever."""
        said = (self._folder / "output").read_text()
        return said.count("spawned uWSGI worker") == said.count("(accepting)")

    def reload(self) -> None:
        until(self._takes_signals, 90)
        self._process.send_signal(signal.SIGHUP)

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        # On Windows this kills the server, and there is no process group in which to find its workers afterwards.
        has_orphans = sys.platform == "win32" and self._process.poll() is None
        orphans = psutil.Process(self._process.pid).children(recursive=True) if has_orphans else []
        try:
            until(self._takes_signals, 90)
            self._process.terminate()
            self._process.wait(timeout=30)
        finally:
            for orphan in orphans:
                with contextlib.suppress(psutil.NoSuchProcess):
                    orphan.kill()
            if sys.platform != "win32":
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.killpg(self._process.pid, signal.SIGKILL)
            with self._log:
                self._log.seek(0)
                print(said := self._log.read())
        assert "Traceback" not in said, said
