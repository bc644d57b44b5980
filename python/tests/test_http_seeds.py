"""`http(s)://` and `srv+…://` seeds, through an nginx that forwards no upgrades."""

from __future__ import annotations

import contextlib
import os
import pathlib
import queue
import random
import select
import signal
import socket
import socketserver
import threading

import bruit
import pytest
from conftest import alone, until
from servers import Server, program, reserved_port

ROOT = pathlib.Path(__file__).parents[2]
CA, CERT, KEY = (ROOT / "core/tests/samples/certificates" / f"{name}.pem" for name in ("ca", "cert", "key"))
LARGE = random.Random(1).randbytes(3_000_000)


class Site:
    """The member "a", which others can reach only through its HTTP listener."""

    def __init__(self, stack, directory):
        self.stack, self.directory, self.key = stack, directory, bruit.generate_key()
        self.port, self.warnings = reserved_port(stack), []

    def node(self, name, **options):
        common = {"keys": [self.key], "transport": "tcp", "websocket_token": "secret", "websocket_ca": CA}
        # A busy machine must not break a link, because tests count them.
        patience = {"link_timeout": 30, "join_timeout": 30, "probe_interval": 20, "probe_timeout": 10}
        node = alone(name, advertise=f"127.0.0.1:{reserved_port(self.stack)}", **{**common, **patience, **options})
        node.on_message("echo", lambda message: message.data)
        node.on_event(lambda event: self.warnings.append(event.text), kinds=bruit.Warned)
        return self.stack.enter_context(node)

    def member(self, **options):
        return self.node("a", websocket=f"127.0.0.1:{self.port}", websocket_path="/bruit", **options)

    def client(self, *seeds, **options):
        return self.node("b", seeds=list(seeds), reachable=False, **options)

    def nginx(self, scheme, directives=""):
        """Without `directives` it buffers both directions, and speaks HTTP/1.0 to the member."""
        nginx, port, conf = program("nginx"), reserved_port(self.stack), self.directory / "nginx.conf"
        paths = "".join(f"{name}_temp_path {name};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        conf.write_text(f"""
            daemon off; pid pid; error_log stderr; events {{}} {"user root;" if os.geteuid() == 0 else ""}
            http {{
                log_format short "$request_method $status $pid $connection"; access_log access short; {paths}
                upstream member {{ server 127.0.0.1:{self.port}; keepalive 16; }}
                server {{
                    listen 127.0.0.1:{port} {"ssl" if scheme == "https" else ""};
                    ssl_certificate {CERT}; ssl_certificate_key {KEY};
                    location / {{ proxy_pass http://member; {directives} }}
                }}
            }}""")
        server = Server(port, [nginx, "-e", "stderr", "-p", self.directory, "-c", conf])
        server.url = f"{scheme}://localhost:{port}/bruit"
        return self.stack.enter_context(server)

    def requests(self):
        """Method, status, worker and connection of each request that nginx has finished."""
        return [line.split() for line in (self.directory / "access").read_text().split("\n")[:-1]]

    def name_server(self, service, target, target_port):
        port = reserved_port(self.stack)
        options = f"""--keep-in-foreground --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --log-facility=-
            --bind-interfaces --listen-address=127.0.0.1 --port={port}
            --srv-host={service},{target},{target_port} --host-record={target},127.0.0.1"""
        self.stack.enter_context(Server(port, [program("dnsmasq"), *options.split()]))
        return {"dns_server": f"127.0.0.1:{port}"}

    def warning(self, part):
        return until(lambda: next((text for text in self.warnings if part in text), None), 60)


@pytest.fixture
def site(tmp_path):
    with contextlib.ExitStack() as stack:
        yield Site(stack, tmp_path)


def echo(a, b, data=b"?"):
    for node, to in ((b, "a"), (a, "b")):
        node.wait_for(2, timeout=60)
        assert node.request(to, data, topic="echo", timeout=60).data == data


KEEP_ALIVE = 'proxy_http_version 1.1; proxy_set_header Connection "";'
# A filter makes the length of a response unknown.
CHUNKED = 'sub_filter_types *; sub_filter "this never occurs" "";'


@pytest.mark.parametrize(
    ("scheme", "directives"),
    [("http", ""), ("https", ""), ("http", KEEP_ALIVE + CHUNKED), ("https", "keepalive_timeout 0;")],
    ids=["http", "https", "keep-alive and chunked", "no keep-alive"],
)
@pytest.mark.slow
def test_a_member_joins_talks_and_leaves_by_post(site, scheme, directives):
    nginx = site.nginx(scheme, directives)
    a, b = site.member(), site.client(nginx.url)
    echo(a, b, LARGE)
    b.leave(30)
    b.stop()
    until(lambda: a.member("b").state == "left", 30)
    upgrade, *posts = site.requests()
    assert upgrade[:2] == ["GET", "426"] and {post[0] for post in posts} == {"POST"}
    assert len({post[3] for post in posts}) == (len(posts) if "keepalive_timeout" in directives else 2)
    assert (a.stats()["websockets_accepted"], site.warnings) == (1, [])


def test_a_websocket_is_used_where_the_proxy_allows_it(site):
    upgrade = "proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;"
    nginx = site.nginx("https", upgrade)
    echo(site.member(), site.client(nginx.url))
    assert site.requests() == []


@pytest.mark.unix("signals between processes")
def test_a_link_survives_a_reload_and_a_restart_of_the_proxy(site):
    nginx = site.nginx("https")
    a, b = site.member(), site.client(nginx.url)
    echo(a, b)
    nginx.process.send_signal(signal.SIGHUP)
    until(lambda: echo(a, b) or len({request[2] for request in site.requests()}) > 1, 60)
    received = queue.Queue()
    for node in (a, b):
        node.on_message("large", lambda message: received.put(message.data))
    a.send("b", LARGE, topic="large")
    nginx.stop()
    b.send("a", LARGE, topic="large")
    nginx.start()
    assert received.get(timeout=60) == received.get(timeout=60) == LARGE
    assert a.stats()["websockets_accepted"] == 1


def test_a_link_survives_a_proxy_that_cuts_long_polls_short(site):
    nginx = site.nginx("http", "proxy_read_timeout 300ms;")
    a, b = site.member(), site.client(nginx.url)
    until(lambda: sum(request[1] == "504" for request in site.requests()) >= 2, 60)
    echo(a, b)


def test_a_client_sees_the_member_leave_and_joins_its_next_run(site):
    nginx = site.nginx("http")
    a, b = site.member(), site.client(nginx.url)
    echo(a, b)
    a.leave(30)
    a.stop()
    until(lambda: b.member("a").state == "left", 30)
    a = site.member()
    assert b.join(nginx.url, timeout=30) == 1
    echo(a, b)


def test_a_proxy_may_use_tls_to_the_member_too(site):
    nginx = site.nginx("http", "location /bruit { proxy_pass https://member; }" + KEEP_ALIVE)
    echo(site.member(websocket_cert=CERT, websocket_key=KEY), site.client(nginx.url), LARGE)


@pytest.mark.parametrize(
    ("url", "token", "cause"),
    [
        ("http://127.0.0.1:{}/bruit", "wrong", "HTTP 401 Unauthorized: the server refuses this member; compare websocket_token"),
        ("http://127.0.0.1:{}/", "secret", "websocket_path"),
        ("https://localhost:{}/bruit", "secret", "write http://"),
        ("ws://127.0.0.1:{}/bruit", "secret", "must forward the Upgrade header"),
    ],
    ids=["token", "path", "scheme", "ws never falls back"],
)
def test_a_refused_client_warns_with_the_cause(site, url, token, cause):
    url, a = url.format(site.nginx("http").port), site.member()
    site.client(url, websocket_token=token)
    assert cause in site.warning(f"cannot connect to {url}")
    assert a.stats()["websockets_accepted"] == 0


def test_a_size_limit_of_the_proxy_is_reported(site):
    nginx = site.nginx("http", "client_max_body_size 8k;")
    a, b = site.member(), site.client(nginx.url)
    echo(a, b)
    b.send("a", LARGE[:100_000], topic="large")
    assert "allow bodies of 256 KiB" in site.warning(f"the tunnel to {nginx.url}")
    b.stop()
    a.stop()


@pytest.mark.parametrize("source", ["file", "exec", "callback"])
def test_a_list_of_seeds_may_contain_urls(site, tmp_path, source):
    url = site.nginx("http").url
    (tmp_path / "seeds").write_text(url)
    seeds = {"file": f"file:{tmp_path}/seeds", "exec": f"exec:echo {url}", "callback": lambda: [url]}[source]
    echo(site.member(), site.node("b", seeds=seeds, reachable=False))


def test_every_connection_uses_the_forward_proxy(site):
    nginx, asked = site.nginx("https", "keepalive_timeout 0;"), []

    class Connect(socketserver.StreamRequestHandler):
        def handle(self):
            asked.append(self.rfile.readline().split()[1:2])
            while self.rfile.readline().strip():
                pass
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", nginx.port)) as far:
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                other = {far: self.request, self.request: far}
                while data := (ready := select.select(list(other), [], [])[0][0]).recv(65536):
                    other[ready].sendall(data)

    proxy = site.stack.enter_context(socketserver.ThreadingTCPServer(("127.0.0.2", 0), Connect))
    threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
    site.stack.callback(proxy.shutdown)
    # Nothing listens there, so only the proxy leads to nginx.
    place = f"localhost:{reserved_port(site.stack)}"
    echo(site.member(), site.client(f"https://{place}/bruit", proxy=f"http://127.0.0.2:{proxy.server_address[1]}"))
    assert asked.count([place.encode()]) > 3


@pytest.mark.parametrize("scheme", ["http", "https", "ws", "wss"])
@pytest.mark.unix("dnsmasq")
def test_service_records_supply_the_host_and_the_port(site, scheme):
    port = site.nginx(scheme).port if "http" in scheme else site.port
    a = site.member(**({"websocket_cert": CERT, "websocket_key": KEY} if scheme == "wss" else {}))
    # The certificate is for the seed's domain, and only the name server knows the target's address.
    dns = site.name_server("_shop._tcp.localhost", "web.shop.test", port)
    echo(a, site.client(f"srv+{scheme}://_shop._tcp.localhost./bruit", resolver=lambda _: [], **dns))


@pytest.mark.unix("dnsmasq")
def test_a_seed_may_name_a_host_and_a_port(site):
    a = site.member(websocket_cert=CERT, websocket_key=KEY)
    dns = site.name_server("localhost", "web.shop.test", site.port)
    with site.client("srv+https://localhost.:1/bruit", **dns) as b:
        echo(a, b)


@pytest.mark.unix("dnsmasq")
def test_the_port_of_a_seed_applies_without_records(site):
    dns = site.name_server("other.test", "web.shop.test", 1)
    echo(site.member(), site.client(f"srv+http://localhost:{site.port}/bruit", **dns))


def test_a_forged_service_record_does_not_get_the_token(site):
    # The target has a valid certificate for its own name.
    dns = site.name_server("_shop._tcp.shop.test", "localhost", site.nginx("https").port)
    site.client("srv+https://_shop._tcp.shop.test./bruit", **dns)
    assert "shop.test" in site.warning("its certificate is not accepted")
    assert site.requests() == []
