"""Starts the servers of one system on free ports of 127.0.0.1, with their data below build/servers, and ends them."""

from __future__ import annotations

import contextlib
import os
import pathlib
import re
import shutil
import socket
import statistics
import subprocess
import tempfile
from collections.abc import Iterator, Sequence

from client import CLIENT
from packages import BUILT, java, program
from samples import Trouble

DATA = BUILT / f"data-{os.getpid()}"

# If this program is killed, the servers end as well.
WITH_US = ("setpriv", "--pdeathsig", "KILL")

# The lease of src/failover.rs. It also shortens the start, because new voters wait for one lease.
SHORT_LEASE = "quorum_lease=1s"

# The command of each server, and the arguments with which a client finds them.
Plan = tuple[list[list[str]], list[str]]


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as all_:
        sockets = [all_.enter_context(socket.socket()) for _ in range(count)]
        for one in sockets:
            one.bind(("127.0.0.1", 0))
        return [int(one.getsockname()[1]) for one in sockets]


def redis(server: str = "redis", count: int = 3, is_durable: bool = False) -> Plan:
    """A primary of Redis or Valkey, and its replicas. None of them makes snapshots.

    With `is_durable`, all of them fsync each command, none rewrites its file, and timeouts have a resolution of 2 ms.
    """
    ports = free_ports(count)
    durable = ["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0", "--hz", "500"]
    commands = []
    for port in ports:
        # The primary would wait 5 s for more replicas before it sends its data.
        role = ["--repl-diskless-sync-delay", "0"] if port == ports[0] else ["--replicaof", f"127.0.0.1 {ports[0]}"]
        where = ["--bind", "127.0.0.1", "--port", str(port), "--dir", str(folder(server))]
        commands.append([program(server), *where, "--save", "", *role, *(durable if is_durable else [])])
    return commands, [f"127.0.0.1:{port}" for port in ports]


def bruit(*options: str, count: int = 3, is_durable: bool = False) -> Plan:
    """Voters of bruit. Their clients need the same options, so those are among the places."""
    ports = iter(free_ports(2 * count))
    places = [*options, *(f"127.0.0.1:{port}/127.0.0.1:{next(ports)}" for port in ports)]
    stores = [[f"data_dir={folder('bruit')}"] if is_durable else [] for _ in range(count)]
    return [[str(CLIENT), "member", str(number), *store, *places] for number, store in enumerate(stores)], places


def etcd(flags: Sequence[str]) -> Plan:
    ports = free_ports(6)
    clients, peers = [[f"127.0.0.1:{port}" for port in half] for half in (ports[:3], ports[3:])]
    cluster = ",".join(f"e{i}=http://{peer}" for i, peer in enumerate(peers))
    commands = []
    for i, (client, peer) in enumerate(zip(clients, peers)):
        options = {
            "name": f"e{i}",
            "data-dir": str(folder(f"etcd-{i}")),
            "listen-client-urls": f"http://{client}",
            "advertise-client-urls": f"http://{client}",
            "listen-peer-urls": f"http://{peer}",
            "initial-advertise-peer-urls": f"http://{peer}",
            "initial-cluster": cluster,
            "logger": "zap",
        }
        commands.append([program("etcd"), *flags, *(f"--{name}={value}" for name, value in options.items())])
    return commands, clients


def zookeeper(settings: Sequence[str]) -> Plan:
    ports = free_ports(9)
    clients, peers, elections = ports[:3], ports[3:6], ports[6:]
    cluster = [f"server.{i}=127.0.0.1:{peer}:{election}" for i, (peer, election) in enumerate(zip(peers, elections), 1)]
    commands = []
    for i, client in enumerate(clients, 1):
        data = folder(f"zookeeper-{i}")
        (data / "myid").write_text(str(i), encoding="utf-8")
        lines = [*settings, f"dataDir={data}", f"clientPort={client}"]
        lines += ["clientPortAddress=127.0.0.1", "admin.enableServer=false", *cluster]
        (data / "zoo.cfg").write_text("\n".join(lines), encoding="utf-8")
        commands.append([*java("server.quorum.QuorumPeerMain"), str(data / "zoo.cfg")])
    return commands, [f"127.0.0.1:{port}" for port in clients]


def nats(is_durable: bool = False) -> Plan:
    flags = []
    if is_durable:
        (DATA / "nats.conf").write_text("jetstream { sync_interval: always }\n", encoding="utf-8")
        flags = ["--config", str(DATA / "nats.conf")]
    ports = free_ports(6)
    routes = ",".join(f"nats://127.0.0.1:{port}" for port in ports[3:])
    commands = []
    for i, (client, route) in enumerate(zip(ports[:3], ports[3:])):
        here = ["--name", f"n{i}", "--addr", "127.0.0.1", "--port", str(client)]
        keep = ["--jetstream", "--store_dir", str(folder(f"nats-{i}"))]
        cluster = ["--cluster_name", "bench", "--cluster", f"nats://127.0.0.1:{route}", "--routes", routes]
        commands.append([program("nats"), *flags, *here, *keep, *cluster])
    return commands, [f"127.0.0.1:{port}" for port in ports[:3]]


def folder(name: str) -> pathlib.Path:
    """A new directory."""
    return pathlib.Path(tempfile.mkdtemp(prefix=f"{name}-", dir=DATA))


@contextlib.contextmanager
def empty_data() -> Iterator[None]:
    shutil.rmtree(DATA, ignore_errors=True)
    DATA.mkdir(parents=True)
    try:
        yield
    finally:
        shutil.rmtree(DATA, ignore_errors=True)


class Servers:
    """Processes that run during a `with` block, and can be restarted with their data."""

    def __init__(self, system: str, commands: list[list[str]], places: list[str]) -> None:
        self.places = places
        self._system, self._commands = system, commands
        self._processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Servers:
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        prefix = WITH_US if shutil.which(WITH_US[0]) else ()
        for i, command in enumerate(self._commands):
            with open(BUILT / f"{self._system}-{i}.log", "wb") as log:
                self._processes.append(subprocess.Popen([*prefix, *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    def kill(self) -> None:
        for process in self._processes:
            process.kill()
        while self._processes:
            self._processes.pop().wait()

    def memory(self, field: str) -> float:
        """The mean of a field of /proc/PID/status, in MiB."""
        sizes = []
        for i, process in enumerate(self._processes):
            found = re.search(rf"^{field}:\s+(\d+) kB", pathlib.Path(f"/proc/{process.pid}/status").read_text(), re.MULTILINE)
            if found is None:
                raise Trouble(f"a server has exited; see build/servers/{self._system}-{i}.log")
            sizes.append(int(found[1]) / 1024)
        return statistics.mean(sizes)
