"""Third-party servers that a test starts on the loopback interface."""

from __future__ import annotations

import contextlib
import glob
import os
import pathlib
import secrets
import shutil
import signal
import socket
import subprocess
import tempfile

import pytest
from conftest import until

PASSWORD = secrets.token_hex()


def program(name, *directories):
    """The path of a program. Skips the test if it is not installed."""
    if os.name != "posix":
        pytest.skip(f"{name} is set up for Unix")
    found = shutil.which(name, path=os.pathsep.join([*directories, *os.get_exec_path(), "/usr/sbin"]))
    return found or pytest.skip(f"{name} is not installed")


def reserved_port(stack):
    """A TCP port that the system gives to nobody else until `stack` closes. A server with SO_REUSEADDR can listen on it."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return holder.getsockname()[1]


class Server:
    """A process that listens on `port` inside a `with` block. Its output is part of the test's."""

    stop_signal = signal.SIGTERM

    def __init__(self, port, command, **options):
        self.port, self.command, self.options = port, command, options

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self):
        self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, **self.options)
        try:
            until(lambda: self.process.poll() is not None or self.is_ready(), 60)
            assert self.process.poll() is None, f"{self.command[0]} has exited"
        except BaseException:
            self.stop()
            raise

    def stop(self):
        self.process.send_signal(self.stop_signal)
        self.process.wait(60)

    def is_ready(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0


class Postgres(Server):
    @property
    def stop_signal(self):
        """An immediate shutdown: the next start recovers from the write-ahead log."""
        return signal.SIGQUIT

    @property
    def url(self):
        return f"postgresql://bruit:{PASSWORD}@127.0.0.1:{self.port}/postgres"

    def connect(self, **options):
        return pytest.importorskip("psycopg").connect(self.url, **options)

    def is_ready(self):
        with contextlib.suppress(pytest.importorskip("psycopg").OperationalError), self.connect():
            return True
        return False

    def count(self, schema, content):
        with self.connect() as db:
            return sum(content in data for (data,) in db.execute(f"SELECT data FROM {schema}.records"))


@contextlib.contextmanager
def running_postgres():
    initdb, server = (program(name, *glob.glob("/usr/lib/postgresql/*/bin")) for name in ("initdb", "postgres"))
    import pwd

    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        options, password = {"cwd": directory}, pathlib.Path(directory, "password")
        password.write_text(PASSWORD)
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
            nobody = pwd.getpwnam("nobody")
            options.update(user=nobody.pw_uid, group=nobody.pw_gid, extra_groups=[])
            for path in (password, directory):
                os.chown(path, nobody.pw_uid, nobody.pw_gid)
        create = "-D data -U bruit -E UTF8 --no-locale --no-sync --auth=scram-sha-256 --pwfile=password"
        subprocess.run([initdb, *create.split()], check=True, **options)
        port = reserved_port(stack)
        # -F turns fsync off, which matters only if the machine crashes.
        with Postgres(port, [server, "-D", "data", "-F", "-h", "127.0.0.1", "-p", str(port), "-k", ""], **options) as running:
            yield running
