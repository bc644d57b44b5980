"""The member's side of etcd and NATS JetStream. Like bruit here, neither waits for a disk."""

from __future__ import annotations

import base64
import contextlib
import json
import pathlib
import socket
import subprocess
import tempfile
import time
import urllib.request
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Callable

from packages import program
from samples import Trouble

from . import items

NAME = "bench"
CLIENT_PORT, PEER_PORT, MONITOR_PORT = 2379, 2380, 8222
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))

# The transactions and messages that a writer keeps in flight. JetStream drops messages above 10,000.
WRITERS, PUBLISHED = 512, 8_000


def wait_until(condition: Callable[[], object]) -> None:
    while not condition():
        time.sleep(0.005)


class Server:
    """A server of a cluster on `ips`. It ends with this process's PID namespace."""

    def __init__(self, ip: str, ips: Sequence[str], values: list[bytes]) -> None:
        self.ip, self.ips, self.values = ip, ips, values
        self.received: list[bytes] = []

    def start(self, parent: str) -> None:
        folder = tempfile.mkdtemp(dir=parent)
        subprocess.Popen(self.command(folder), stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def command(self, folder: str) -> list[str]:
        raise NotImplementedError

    def call(self, port: int, path: str, body: object = None) -> Any:
        """The reply of the local server, or nothing while it starts."""
        data = None if body is None else json.dumps(body).encode()
        with contextlib.suppress(OSError), WITHOUT_PROXY.open(f"http://{self.ip}:{port}{path}", data) as reply:
            return json.load(reply)
        return {}

    def count(self) -> int:
        """The items in the local server's own copy."""
        raise NotImplementedError

    def await_all(self) -> None:
        wait_until(lambda: self.count() >= len(self.values))

    def verify(self) -> None:
        items.verify(self.received, self.values)


class Etcd(Server):
    def command(self, folder: str) -> list[str]:
        client, peer = (f"http://{self.ip}:{port}" for port in (CLIENT_PORT, PEER_PORT))
        options = {
            "name": self.ip,
            "data-dir": folder,
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "initial-cluster": ",".join(f"{ip}=http://{ip}:{PEER_PORT}" for ip in self.ips),
            "unsafe-no-fsync": "true",
        }
        return [program("etcd"), *(f"--{name}={value}" for name, value in options.items())]

    def is_leader(self) -> bool:
        status = self.call(CLIENT_PORT, "/v3/maintenance/status", {})
        return "leader" in status and status["leader"] == status["header"]["member_id"]

    def fill(self) -> None:
        def write(batch: list[bytes]) -> None:
            pairs = items.keyed(batch).items()
            puts = [{"request_put": {"key": encode(key.encode()), "value": encode(data)}} for key, data in pairs]
            # A request times out if it waits too long for a slow link. A put can be repeated.
            wait_until(lambda: self.call(CLIENT_PORT, "/v3/kv/txn", {"success": puts}))

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(write, items.batches(self.values)))

    def count(self) -> int:
        everything = {"key": encode(b"\0"), "range_end": encode(b"\0"), "count_only": True, "serializable": True}
        return int(self.call(CLIENT_PORT, "/v3/kv/range", everything).get("count", 0))

    def read(self, ip: str) -> None:
        options = [f"--endpoints={ip}:{CLIENT_PORT}", "--command-timeout=1h", "--dial-timeout=1h", "--keepalive-time=1h"]
        command = [program("etcd") + "ctl", *options, "get", "", "--prefix", "--write-out=json"]
        self.output = subprocess.run(command, capture_output=True, check=True).stdout

    def verify(self) -> None:
        self.received = [base64.b64decode(pair["value"]) for pair in json.loads(self.output)["kvs"]]
        super().verify()


class Nats(Server):
    def command(self, folder: str) -> list[str]:
        here = ["--name", self.ip.replace(".", "-"), "--addr", self.ip, f"--port={CLIENT_PORT}", f"--http_port={MONITOR_PORT}"]
        routes = ",".join(f"nats://{ip}:{PEER_PORT}" for ip in self.ips)
        cluster = ["--cluster_name", NAME, "--cluster", f"nats://{self.ip}:{PEER_PORT}", "--routes", routes]
        # By default, the server disconnects a consumer whose link takes 10 s for one write.
        (config := pathlib.Path(folder, "nats.conf")).write_text('write_deadline: "1h"\n')
        here += ["--config", str(config)]
        return [program("nats"), *here, "--jetstream", "--store_dir", folder, *(cluster if len(self.ips) > 1 else [])]

    def is_leader(self) -> bool:
        """Also creates the stream."""
        stream = {"name": NAME, "subjects": [NAME], "storage": "memory", "num_replicas": len(self.ips)}
        with contextlib.suppress(OSError), NatsClient(self.ip, timeout=2) as client:
            client.publish(f"$JS.API.STREAM.CREATE.{NAME}", json.dumps(stream).encode())
            info = json.loads(next(client.messages())[1] or "{}")
            return "config" in info and (len(self.ips) == 1 or info["cluster"].get("leader") == self.ip.replace(".", "-"))
        return False

    def fill(self) -> None:
        with NatsClient(self.ip) as client:
            acknowledgements = client.messages()
            for number in range(len(self.values) + PUBLISHED):
                if number < len(self.values):
                    client.publish(NAME, self.values[number])
                if number >= PUBLISHED and b'"seq"' not in (reply := next(acknowledgements)[1]):
                    raise Trouble(f"JetStream refused a message: {reply!r}")

    def count(self) -> int:
        return int(self.call(MONITOR_PORT, "/jsz").get("messages", 0))

    def read(self, ip: str) -> None:
        with NatsClient(ip) as client:
            consumer = {"stream_name": NAME, "config": {"deliver_subject": client.inbox, "ack_policy": "none"}}
            client.publish(f"$JS.API.CONSUMER.CREATE.{NAME}", json.dumps(consumer).encode())
            for subject, data in client.messages():
                if subject == NAME:
                    self.received.append(data)
                if len(self.received) == len(self.values):
                    return
        raise Trouble("the server closed the connection")


class NatsClient(contextlib.AbstractContextManager["NatsClient"]):
    """The part of the NATS client protocol that the workloads need. Replies and deliveries come to `inbox`."""

    def __init__(self, ip: str, timeout: float | None = None) -> None:
        self._socket = socket.create_connection((ip, CLIENT_PORT), timeout)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.inbox = uuid.uuid4().hex[:8]
        self._socket.sendall(f'CONNECT {{"verbose":false}}\r\nSUB {self.inbox} 1\r\n'.encode())

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def publish(self, subject: str, data: bytes) -> None:
        self._socket.sendall(f"PUB {subject} {self.inbox} {len(data)}\r\n".encode() + data + b"\r\n")

    def messages(self) -> Iterator[tuple[str, bytes]]:
        with self._socket.makefile("rb") as lines:
            for line in lines:
                if line.startswith(b"MSG "):
                    words = line.split()
                    yield words[1].decode(), lines.read(int(words[-1]) + 2)[:-2]
                elif line.startswith(b"PING"):
                    self._socket.sendall(b"PONG\r\n")


def encode(data: bytes) -> str:
    return base64.b64encode(data).decode()


SERVERS: dict[str, type[Server]] = {"etcd": Etcd, "nats": Nats}
