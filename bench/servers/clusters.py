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
from collections.abc import Callable, Iterator, Sequence

from packages import BUILT, environment, jars, program
from samples import Trouble

DATA = BUILT / f"data-{os.getpid()}"

# If this program is killed, the servers end as well.
WITH_US = ("setpriv", "--pdeathsig", "KILL")

# The command of each server, and the arguments with which a client finds them.
Plan = tuple[list[list[str]], list[str]]


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as all_:
        sockets = [all_.enter_context(socket.socket()) for _ in range(count)]
        for one in sockets:
            one.bind(("127.0.0.1", 0))
        return [int(one.getsockname()[1]) for one in sockets]


def redis(path: str | None = None, is_durable: bool = False) -> Plan:
    """A primary, two replicas, and a server that syncs its file after each command. None of them makes snapshots.

    With `is_durable`, all of them sync, none rewrites its file, and timeouts have a resolution of 2 ms.
    """
    ports = free_ports(4)
    follow = ["--replicaof", f"127.0.0.1 {ports[0]}"]
    # The primary would wait 5 s for more replicas before it sends its data.
    at_once = ["--repl-diskless-sync-delay", "0"]
    synced = ["--appendonly", "yes", "--appendfsync", "always"]
    common = [*synced, "--auto-aof-rewrite-percentage", "0", "--hz", "500"] if is_durable else []
    commands = []
    for port, special in zip(ports, (at_once, follow, follow, synced)):
        where = ["--bind", "127.0.0.1", "--port", str(port), "--dir", str(folder(f"redis-{port}"))]
        commands.append([program(path or "redis-server"), *where, "--save", "", *common, *special])
    return commands, [f"127.0.0.1:{port}" for port in ports]


def voters(client: pathlib.Path, lease: str) -> Plan:
    """Three durable voters of bruit. Their clients need the lease as well as the addresses."""
    places = [lease, *(f"127.0.0.1:{port}" for port in free_ports(3))]
    return [[str(client), "voters", "vote", str(i), str(folder(f"voter-{i}")), *places] for i in (1, 2, 3)], places


def replicas(client: pathlib.Path, is_ordered: bool) -> Plan:
    """Three durable voters of bruit that have a log open. src/replicas.rs describes their places."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(6)]
    # New voters wait for one lease before they grant the lock of a coordinator or sequencer.
    places = [*addresses[:3], "1s", *addresses[3:]]
    command = [str(client), "replicas", "serve-ordered" if is_ordered else "serve"]
    return [[*command, str(i), str(folder(f"replica-{i}")), *places] for i in (1, 2, 3)], places


def etcd(path: str | None = None, flags: Sequence[str] = ()) -> Plan:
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
        commands.append([program(path or "etcd"), *flags, *(f"--{name}={value}" for name, value in options.items())])
    return commands, clients


def zookeeper(settings: Sequence[str] = ("tickTime=1000", "initLimit=10", "syncLimit=5")) -> Plan:
    """A session lasts at least two ticks. The default limits are those of ZooKeeper's example."""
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
        java = [program("java"), "-Xmx1000m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", ":".join(jars("zookeeper"))]
        commands.append([*java, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(data / "zoo.cfg")])
    return commands, [f"127.0.0.1:{port}" for port in clients]


def nats(path: str | None = None, is_durable: bool = False) -> Plan:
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
        commands.append([program(path or "nats-server"), *flags, *here, *keep, *cluster])
    return commands, [f"127.0.0.1:{port}" for port in ports[:3]]


def folder(name: str) -> pathlib.Path:
    path = DATA / name
    path.mkdir(parents=True)
    return path


@contextlib.contextmanager
def started(system: str) -> Iterator[list[str]]:
    """The addresses of a system's servers, or the directory for the members of bruit. Nothing is left at the end."""
    with empty_data():
        plans: dict[str, Callable[[], Plan]] = {"redis": redis, "etcd": etcd, "zookeeper": zookeeper, "nats": nats}
        commands, places = plans[system]() if system in plans else ([], [str(DATA / system)])
        with Servers(system, commands, places):
            yield places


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
        self._system, self._commands, self._environment = system, commands, environment()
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
                self._processes.append(
                    subprocess.Popen([*prefix, *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self._environment)
                )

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
