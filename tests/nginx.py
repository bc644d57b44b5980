"""Builds the module in examples/nginx, runs two instances with its sample configuration, and reloads them under load.

It needs Debian's nginx and nginx-dev, and build/debug/libbruit.so. Every instance and client has its own address in 127.0.0.0/8.
"""

from __future__ import annotations

import base64
import collections
import concurrent.futures
import contextlib
import http.client
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
EXAMPLE = ROOT / "examples" / "nginx"
SOURCES = Path("/usr/share/nginx/src")
NGINX = "/usr/sbin/nginx"

# Seconds until any one wait fails. Only a broken run waits that long.
PATIENCE = 60

# As in the sample configuration.
WORKERS = 2
LOGIN_LIMIT = 20

BANNED, VISITOR, SPENT, GUESSER, PROBE = (f"127.0.1.{n}" for n in range(1, 6))


def test_nginx_t_reports_configuration_errors(a: Instance, b: Instance) -> None:
    a.command("-t").check_returncode()
    for name, old, new, message in [
        ("bruit.conf", "seeds =", "sede =", "sede"),
        ("bruit.conf", "key = ", "key = x", "key"),
        ("bruit.conf", "seeds =", "probe_timeout = 9s\nseeds =", "probe_interval"),
        ("nginx.conf", "bruit.conf", "absent.conf", "absent.conf"),
        ("nginx.conf", "bruit_directory", "#", 'needs "bruit_directory"'),
        ("nginx.conf", "bruit_window 1h", "bruit_window 0", "bruit_window"),
        ("nginx.conf", f"addr {LOGIN_LIMIT};", "addr many;", "positive count"),
    ]:
        with a.edited(name, old, new):
            result = a.command("-t")
        assert result.returncode == 1 and message in result.stderr, result


def test_bans_and_counts_survive_reloads_under_load(a: Instance, b: Instance) -> None:
    both = [a, b]
    start(both)
    assert a.admin("PUT", f"addr={BANNED}&ttl=1h") == 204
    await_status(both, BANNED, 403)

    # Nothing is refused below the limit. Once the counts have arrived, each worker can have one increment in flight.
    assert {both[n % 2].request(SPENT, "/login").status for n in range(LOGIN_LIMIT - 1)} == {200}
    await_count(both, f"login:{SPENT}", LOGIN_LIMIT - 1)
    last = flood(both, SPENT)
    assert last and max(last.values()) == 1, last

    with load(both) as visits:
        for reloading in ([a], [b], both, both, [a, a, b, b], both):
            reload(reloading)
    await_count(both, f"site:{VISITOR}", len(visits))

    # The new workers share the limit too.
    assert {a.request(GUESSER, "/login").status for _ in range(LOGIN_LIMIT)} == {200}
    await_count(both, f"login:{GUESSER}", LOGIN_LIMIT)
    assert not flood(both, GUESSER)
    assert 0 < int(b.request(GUESSER, "/login").headers["Retry-After"]) <= 3960

    assert b.admin("DELETE", f"addr={BANNED}") == 204
    await_status(both, BANNED, 200)
    reload(both)
    assert {reply.status for instance in both for reply in instance.ask_every_worker(BANNED)} == {200}
    stop(both)


def test_a_lone_instance_keeps_its_data_through_reloads_and_a_restart(a: Instance, b: Instance) -> None:
    a.detach()
    start([a])
    assert a.admin("PUT", f"addr={BANNED}&ttl=1h") == 204
    await_status([a], BANNED, 403)
    flood([a], SPENT)
    with load([a]) as visits:
        reload([a])
        reload([a, a])
        # A reload that fails must not make the workers wait for successors.
        with a.edited("nginx.conf", "bruit_window", "sede"):
            a.master.send_signal(signal.SIGHUP)
            until("the reload to fail", lambda: "sede" in a.log())
        reload([a])
    await_count([a], f"site:{VISITOR}", len(visits))

    # While the old workers are paused, the new ones have no source, and must not serve.
    old = a.workers()
    for pid in old:
        os.kill(pid, signal.SIGSTOP)
    assert a.command("-s", "reload").returncode == 0
    until("new workers", lambda: len(a.workers() - old) == WORKERS)
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        replies = [pool.submit(a.request, BANNED) for _ in range(16)]
        time.sleep(1)  # longer than a node takes to settle alone
        for pid in old:
            os.kill(pid, signal.SIGCONT)
        assert {reply.result().status for reply in replies} == {403}
    until("the old workers to exit", lambda: not a.workers() & old)

    stop([a], expected="sede")
    start([a])
    assert {reply.status for reply in a.ask_every_worker(BANNED)} == {403}
    assert not flood([a], SPENT)
    stop([a], expected="sede")


def test_an_instance_serves_without_the_stores_and_catches_up(a: Instance, b: Instance) -> None:
    start([a, b])
    assert a.admin("PUT", f"addr={BANNED}&ttl=1h") == 204
    await_status([a, b], BANNED, 403)
    stop([a, b])
    with a.edited("bruit.conf", "seeds =", "store_timeout = 1s\nseeds ="):
        start([a])
        assert {reply.status for reply in a.ask_every_worker(VISITOR)} == {200}
    assert "serving with incomplete data" in a.log()
    start([b])
    await_status([a, b], BANNED, 403)


def test_bans_are_validated_and_expire(a: Instance, b: Instance) -> None:
    a.detach()
    start([a])
    for query in ("", f"addr={BANNED}", "addr=host&ttl=1h", f"addr={BANNED}&ttl=0", f"addr={BANNED}&ttl=99999999y"):
        assert a.admin("PUT", query) == 400, query
    assert a.admin("POST", f"addr={BANNED}&ttl=1h") == 405
    assert a.admin("PUT", f"addr={BANNED}&ttl=1h") == 204
    await_status([a], BANNED, 403)
    assert a.admin("PUT", f"addr={BANNED}&ttl=1s") == 204
    await_status([a], BANNED, 200)
    stop([a])


def test_a_wrong_key_is_reported_in_the_error_log(a: Instance, b: Instance) -> None:
    start([a])
    until("the seed to listen", a.is_seed)
    with b.edited("bruit.conf", b.key, generate_key()):
        b.start()
        until("a warning", lambda: bool(re.search(r"\[warn\] .* bruit: .* under a key", a.log())))


@dataclass(frozen=True)
class Reply:
    status: int
    headers: http.client.HTTPMessage
    body: str

    @property
    def worker(self) -> int:
        return int(self.headers["Worker"])


class Instance:
    """One nginx, with the sample configuration adapted to a temporary directory."""

    master: subprocess.Popen[bytes]

    def __init__(self, directory: Path, host: str, key: str) -> None:
        self.directory, self.host, self.key = directory, host, key
        self.http_port, self.gossip_port = free_port(host, 20000), free_port(host, 25000)

    def configure(self, module: Path, cluster: Sequence[Instance]) -> None:
        here = self.directory
        (here / "html").mkdir(parents=True)
        (here / "admin").mkdir(mode=0o700)
        for page in ("index.html", "login.html"):
            (here / "html" / page).write_text("hello\n")
        (here / "data").mkdir(mode=0o700)
        if os.geteuid() == 0:
            shutil.chown(here / "data", "nobody")
        paths = "".join(f"{kind}_temp_path {kind}; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        changes = {
            "nginx.conf": {
                "modules/ngx_http_bruit_module.so": str(module),
                "/var/log/nginx/error.log warn": f"{here}/error.log info",
                "/var/lib/nginx-bruit": f"{here}/data",
                "/run/nginx.pid": f"{here}/nginx.pid",
                "http {": f"http {{ access_log off; add_header Worker $pid always; {paths}",
                "bruit_window 1m": "bruit_window 1h",
                "listen 8080": f"listen {self.host}:{self.http_port}",
                "/var/www/html;": f"{here}/html; location /count {{ bruit_admin; }}",
                "addr 6000": "addr 1000000000",
                "/run/nginx-admin": f"{here}/admin",
            },
            "bruit.conf": {
                "web1-voter, web2-voter, web3-voter": ", ".join(f"{each.directory.name}-voter" for each in cluster),
                "web1": here.name,
                "10.0.0.1:18946, 10.0.0.2:18946, 10.0.0.3:18946": ", ".join(f"{it.host}:{it.gossip_port}" for it in cluster),
                "10.0.0.1:18946": f"{self.host}:{self.gossip_port}",
                "<output of openssl rand -base64 32>": self.key,
            },
        }
        for name, replacements in changes.items():
            text = (EXAMPLE / name).read_text()
            for old, new in replacements.items():
                text = replace(text, old, new)
            (here / name).write_text(text)
        (here / "bruit.conf").chmod(0o600)

    def detach(self) -> None:
        """Configures a single instance."""
        path = self.directory / "nginx.conf"
        path.write_text(replace(path.read_text(), "bruit_cluster bruit.conf;", ""))

    @contextlib.contextmanager
    def edited(self, name: str, old: str, new: str) -> Iterator[None]:
        path = self.directory / name
        text = path.read_text()
        path.write_text(replace(text, old, new))
        yield
        path.write_text(text)

    def arguments(self) -> list[str]:
        return [NGINX, "-p", str(self.directory), "-c", "nginx.conf", "-e", "stderr"]

    def command(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.arguments(), *arguments], capture_output=True, text=True, timeout=PATIENCE)

    def start(self) -> None:
        self.master = subprocess.Popen([*self.arguments(), "-g", "daemon off;"])

    def kill(self) -> None:
        """After SIGTERM, the master kills and reaps its workers, even paused ones."""
        if hasattr(self, "master"):
            self.master.terminate()
            try:
                self.master.wait(PATIENCE)
            finally:
                self.master.kill()

    def log(self) -> str:
        path = self.directory / "error.log"
        return path.read_text() if path.exists() else ""

    def started(self) -> set[int]:
        return set(map(int, re.findall(r"start worker process (\d+)\n", self.log())))

    def workers(self) -> set[int]:
        return self.started() - set(map(int, re.findall(r"worker process (\d+) exited", self.log())))

    def is_seed(self) -> bool:
        with socket.socket() as probe:
            probe.settimeout(PATIENCE)
            return probe.connect_ex((self.host, self.gossip_port)) == 0

    def request(self, client: str, path: str = "/") -> Reply:
        return exchange(socket.create_connection((self.host, self.http_port), PATIENCE, (client, 0)), "GET", path)

    def admin(self, method: str, query: str) -> int:
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(PATIENCE)
        connection.connect(str(self.directory / "admin" / "bruit.sock"))
        return exchange(connection, method, f"/?{query}").status

    def ask_every_worker(self, client: str, path: str = "/") -> list[Reply]:
        """With reuseport, the kernel gives each connection to a random worker."""
        replies: list[Reply] = []

        def ask() -> bool:
            replies.append(self.request(client, path))
            return self.workers() <= {reply.worker for reply in replies}

        until("a reply from every worker", ask, pause=0)
        return replies


def start(instances: Sequence[Instance]) -> None:
    for instance in instances:
        instance.start()
    until("the workers to start", lambda: all(len(each.workers()) == WORKERS for each in instances))


def reload(instances: Sequence[Instance]) -> None:
    """Reloads all at once. An instance that is listed twice reloads again without waiting for its new workers."""
    wanted = {instance: len(instance.started()) for instance in instances}

    def has_forked(instance: Instance) -> None:
        until("new workers", lambda: len(instance.started()) >= wanted[instance])

    for instance in instances:
        has_forked(instance)
        instance.command("-s", "reload").check_returncode()
        wanted[instance] += WORKERS
    for instance in wanted:
        has_forked(instance)
    until("the old workers to exit", lambda: all(len(each.workers()) == WORKERS for each in instances))


def stop(instances: Sequence[Instance], expected: str = "$^") -> None:
    """Shuts down gracefully, and checks that every worker has exited cleanly."""
    # On a busy machine, a leaving node can take slow replicas for dead. The exact counts show that nothing was lost.
    expected += "|may be lost"
    for instance in instances:
        problems = re.findall(r".*\[(?:error|crit|alert|emerg)\].*", instance.log())
        assert not [line for line in problems if not re.search(expected, line)], problems
    for instance in instances:
        instance.command("-s", "quit").check_returncode()
    for instance in instances:
        assert instance.master.wait(PATIENCE) == 0
        clean = set(map(int, re.findall(r"worker process (\d+) exited with code 0\n", instance.log())))
        assert clean == instance.started() and "[alert]" not in instance.log()


@contextlib.contextmanager
def load(instances: Sequence[Instance]) -> Iterator[list[Reply]]:
    """Sends requests from three clients, which must always get the same status. Yields the admitted requests."""
    admitted: list[Reply] = []
    done = threading.Event()

    def send(instance: Instance) -> None:
        while not done.wait(0.005):
            for client, path, status in ((BANNED, "/", 403), (SPENT, "/login", 429), (VISITOR, "/", 200)):
                reply = instance.request(client, path)
                assert reply.status == status, f"worker {reply.worker} answered {client} with {reply.status}"
            admitted.append(reply)

    with concurrent.futures.ThreadPoolExecutor(2 * len(instances)) as pool:
        senders = [pool.submit(send, instance) for instance in [*instances, *instances]]
        try:
            yield admitted
        finally:
            done.set()
        for sender in senders:
            sender.result()
    assert admitted


def flood(instances: Sequence[Instance], client: str) -> collections.Counter[int]:
    """Logs in at all instances at once, until every worker refuses. Returns how many requests each worker admitted."""
    replies: list[Reply] = []

    def is_refused(instance: Instance) -> bool:
        batch = instance.ask_every_worker(client, "/login")
        replies.extend(batch)
        return {reply.status for reply in batch} == {429}

    with concurrent.futures.ThreadPoolExecutor(len(instances)) as pool:
        list(pool.map(lambda each: until("every worker to refuse", lambda: is_refused(each), pause=0), instances))
    assert {reply.status for reply in replies} <= {200, 429}
    return collections.Counter(reply.worker for reply in replies if reply.status == 200)


def await_status(instances: Sequence[Instance], client: str, status: int) -> None:
    until(
        f"status {status} for {client}",
        lambda: all(reply.status == status for each in instances for reply in each.ask_every_worker(client)),
    )


def await_count(instances: Sequence[Instance], key: str, count: int) -> None:
    seen: dict[int, int] = {}

    def is_exact() -> bool:
        seen.update((r.worker, int(r.body)) for each in instances for r in each.ask_every_worker(PROBE, f"/count?key={key}"))
        return set(seen.values()) == {count}

    try:
        until(f"a count of {count} for {key}", is_exact)
    except TimeoutError as error:
        raise AssertionError(f"the workers count {seen}") from error


def until(what: str, condition: Callable[[], bool], pause: float = 0.02) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {PATIENCE} s for {what}")
        time.sleep(pause)


def exchange(connection: socket.socket, method: str, path: str) -> Reply:
    with connection, http.client.HTTPResponse(connection) as response:
        connection.sendall(f"{method} {path} HTTP/1.0\r\n\r\n".encode())
        response.begin()
        return Reply(response.status, response.headers, response.read().decode())


def free_port(host: str, first: int) -> int:
    """Below the ephemeral range, so that no other socket takes the port while a reload releases it."""
    for port in random.sample(range(first, first + 5000), 100):
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
            tcp.bind((host, port))
            udp.bind((host, port))
            return port
    raise OSError(f"no free port at {host}")


def generate_key() -> str:
    return base64.b64encode(os.urandom(32)).decode()


def replace(text: str, old: str, new: str) -> str:
    assert text.count(old) == 1, f"the sample configuration must have {old!r} once"
    return text.replace(old, new)


def build(directory: Path) -> Path:
    """Follows the README, with the library of this checkout."""
    tree, library = directory / "nginx", ROOT / "build" / "debug"
    shutil.copytree(SOURCES, tree)
    paths = [f"--with-cc-opt=-I{ROOT / 'include'}", f"--with-ld-opt=-L{library} -Wl,-rpath,{library}"]
    for command in (
        ["./configure", "--with-compat", f"--add-dynamic-module={EXAMPLE}", *paths],
        ["make", "-f", "objs/Makefile", "modules"],
    ):
        subprocess.run(command, cwd=tree, env={**os.environ, "MAKEFLAGS": ""}, stdout=subprocess.DEVNULL, check=True, timeout=300)
    return tree / "objs" / "ngx_http_bruit_module.so"


def passes(test: Callable[[Instance, Instance], None], module: Path, directory: Path) -> bool:
    network, key = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}", generate_key()
    cluster = [Instance(directory / name, f"{network}.{n}", key) for n, name in enumerate("ab", 1)]
    try:
        for instance in cluster:
            instance.configure(module, cluster)
        test(*cluster)
        return True
    except Exception:
        for instance in cluster:
            print(f"-- the end of {instance.directory.name}'s error.log", *instance.log().splitlines()[-60:], sep="\n")
        traceback.print_exc(file=sys.stdout)
        return False
    finally:
        for instance in cluster:
            instance.kill()


def main() -> int:
    if not (SOURCES / "configure").exists() or not os.path.exists(NGINX):
        print("skipped: the nginx module: it needs Debian's packages nginx and nginx-dev")
        return 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.umask(0o022)
    tests = [test for name, test in globals().items() if name.startswith("test_")]
    failed = 0
    # Under root, the workers run as nobody, who must be able to read the pages. TMPDIR may be private.
    with tempfile.TemporaryDirectory(prefix="bruit-nginx-", dir="/tmp") as directory:
        os.chmod(directory, 0o755)
        module = build(Path(directory))
        for number, test in enumerate(tests):
            is_ok = passes(test, module, Path(directory, str(number)))
            print(f"test {test.__name__} ... {'ok' if is_ok else 'FAILED'}", flush=True)
            failed += not is_ok
    print(f"{len(tests) - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
