"""Where members run: in namespaces that this process creates, or on the loopback interface.

Each machine is a network namespace with one link to a router, which is another namespace and holds the firewall. Every `ip` and
`nft` command runs inside one of them, so the host's interfaces, routes and rules are never touched. No namespace has a name:
each lives as long as its keeper process, which ends with this one.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import random
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Literal

CLONE_NEWPID = 0x20000000
PORT = 7946

# What the firewall does with a packet that a cut blocks.
VERDICTS = {
    "drop": ["drop"],
    "reject": ["reject"],
    "reset": ["meta l4proto tcp reject with tcp reset", "reject"],
}


class Namespaces:
    """A network namespace, and a PID namespace with its own /proc."""

    def __init__(self) -> None:
        command = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", "echo; exec cat"]
        self._keeper = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.pid = self._keeper.pid
        assert self._keeper.stdout is not None
        if not self._keeper.stdout.readline():
            raise OSError(self._keeper.communicate()[1].decode().strip())

    def run(self, *command: str, script: str = "", kind: Literal["net", "mnt"] = "net") -> None:
        """Run a command in the network namespace, or in the mount namespace."""
        option = "--net" if kind == "net" else "--mount"
        done = subprocess.run(["nsenter", f"{option}={self.path(kind)}", *command], input=script, text=True, capture_output=True)
        if done.returncode != 0:
            raise OSError(f"{command[0]}: {done.stderr.strip()}")

    def path(self, kind: str) -> str:
        return f"/proc/{self.pid}/ns/{kind}"

    def close(self) -> None:
        self._keeper.communicate()


@dataclass(frozen=True)
class Machine:
    ip: str
    port: int
    network: Namespaces | None = None
    processes: Namespaces | None = None

    @property
    def address(self) -> str:
        return f"{self.ip}:{self.port}"

    def spawn(self, command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Start a process here. It is a direct child, so signals reach it and `wait` proves that it has exited."""
        if self.network is None or self.processes is None:
            return subprocess.Popen(command, **options)
        enter = ["nsenter", f"--net={self.network.path('net')}", f"--mount={self.processes.path('mnt')}"]
        # The host's /proc is still mounted when nsenter opens these paths.
        with children_in(self.processes.path("pid_for_children")):
            return subprocess.Popen([*enter, *command], **options)


@dataclass(frozen=True)
class Cut:
    """Blocks packets between some machines and all others, including machines that are added later."""

    side: tuple[str, ...]
    verdict: str
    outbound: bool = True
    inbound: bool = True

    def rules(self) -> Iterator[str]:
        side = "{ " + ", ".join(self.side) + " }"
        for is_blocked, inside, outside in (self.outbound, "saddr", "daddr"), (self.inbound, "daddr", "saddr"):
            if is_blocked:
                yield from (f"ip {inside} {side} ip {outside} != {side} {action}" for action in VERDICTS[self.verdict])


class Network:
    """Machines behind a router. With `one_kernel` they share a PID namespace, so a member can see another one exit."""

    def __init__(self, one_kernel: bool) -> None:
        self._one_kernel = one_kernel
        self._router = Namespaces()
        self._machines: list[Namespaces] = []
        self._cuts: list[Cut] = []

    def add_machine(self) -> Machine:
        own = Namespaces()
        self._machines.append(own)
        number = len(self._machines)
        link, subnet = f"to{number}", f"10.{200 + number // 256}.{number % 256}"
        self._router.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
        router = [f"link add name {link} type veth peer name eth0 netns {own.pid}", f"addr add {subnet}.1/24 dev {link}"]
        self._router.run("ip", "-batch", "-", script="\n".join([*router, f"link set {link} up", "link set lo up", ""]))
        machine = ["link set lo up", f"addr add {subnet}.2/24 dev eth0", "link set eth0 up", f"route add default via {subnet}.1"]
        own.run("ip", "-batch", "-", script="\n".join([*machine, ""]))
        return Machine(f"{subnet}.2", PORT, own, self._router if self._one_kernel else own)

    def cut(self, cut: Cut) -> None:
        self._cuts.append(cut)
        self._apply()

    def heal(self, cut: Cut) -> None:
        self._cuts.remove(cut)
        self._apply()

    def close(self) -> None:
        for namespaces in [*self._machines, self._router]:
            namespaces.close()

    def _apply(self) -> None:
        rules = [rule for cut in self._cuts for rule in cut.rules()]
        lines = ["flush ruleset", "table inet faults {", "chain cuts {", "type filter hook forward priority 0;", *rules, "}", "}"]
        self._router.run("nft", "-f", "-", script="\n".join([*lines, ""]))


class Loopback:
    """All members on 127.0.0.1, without a firewall."""

    def __init__(self) -> None:
        # Below the ephemeral ports, so that no outgoing connection takes the port of a member that is down.
        self._ports = iter(random.SystemRandom().sample(range(10_000, 32_000), 2_000))

    def add_machine(self) -> Machine:
        for port in self._ports:
            with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
                tcp.bind(("127.0.0.1", port))
                udp.bind(("127.0.0.1", port))
                return Machine("127.0.0.1", port)
        raise OSError("found no free port on 127.0.0.1")

    def close(self) -> None:
        """There is nothing to remove."""


def why_no_namespaces() -> str | None:
    """Try to build a small network. Returns the obstacle, if there is one."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "network namespaces need root on Linux"
    if missing := [tool for tool in ("unshare", "nsenter", "ip", "nft") if shutil.which(tool) is None]:
        return f"{', '.join(missing)} not found (install util-linux, iproute2 and nftables)"
    try:
        with contextlib.closing(Network(one_kernel=False)) as network:
            machine = network.add_machine()
            network.cut(Cut((machine.ip,), "reset"))
            if machine.spawn(["true"]).wait() != 0:
                return "nsenter cannot enter a namespace"
    except OSError as error:
        return str(error)
    return None


@contextlib.contextmanager
def children_in(pid_namespace: str) -> Iterator[None]:
    """Create child processes in another PID namespace. `nsenter --pid` would stay between them and this process."""
    enter_pid_namespace(pid_namespace)
    try:
        yield
    finally:
        enter_pid_namespace("/proc/self/ns/pid")


def enter_pid_namespace(path: str) -> None:
    with open(path, "rb") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWPID) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter the PID namespace {path}")
