"""Who may use the monitoring server and the WebSocket listener."""

import base64
import contextlib
import http.client
import json
import pathlib
import shutil
import socket
import ssl

import bruit
import pytest
from conftest import alone, until

PEM = pathlib.Path(__file__).parents[2] / "core" / "tests" / "samples" / "certificates"


def port_of(node):
    return int(node.get("http").rpartition(":")[2])


@contextlib.contextmanager
def response(port, path, headers=(), method="GET", tls=False):
    if tls:
        trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        trust.load_verify_locations(PEM / "ca.pem")
        client = http.client.HTTPSConnection("localhost", port, timeout=30, context=trust)
    else:
        client = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    with contextlib.closing(client):
        client.request(method, path, headers=dict(headers))
        with client.getresponse() as answer:
            yield answer


def fetch(*request, **how):
    with response(*request, **how) as answer:
        return answer.status, answer.read()


def test_only_the_health_check_needs_no_token():
    def basic(login):
        return "Basic " + base64.b64encode(login).decode()

    with alone(http=0, http_token="abc") as node:
        node.settled()
        port = port_of(node)
        for path in ("/", "/metrics", "/members", "/status", "/events", "/healthz/../members"):
            assert fetch(port, path)[0] == 401
        tried = ["bearer abc", basic(b"me:abc"), "Bearer ab", "Bearerabc", "Bearer ***", basic(b"abc:")]
        assert [fetch(port, "/status", {"Authorization": value})[0] for value in tried] == [200, 200, 401, 401, 401, 401]
        assert fetch(port, "/healthz") == (200, b"ok\n")
        node.leave()
        assert fetch(port, "/healthz") == (503, b"unhealthy\n")
        assert b"left" in fetch(port, "/healthz", {"Authorization": "Bearer abc"})[1]


def test_tls_carries_feeds_and_large_answers_and_survives_a_bad_renewal(tmp_path, caplog):
    key, meta = shutil.copy(PEM / "key.pem", tmp_path / "key"), {"m": "x" * 65_000}
    with alone(http=0, http_cert=PEM / "cert.pem", http_key=key, meta=meta) as node:
        port = port_of(node)
        with response(port, "/events", tls=True) as feed, alone(seeds=node.address, meta=meta):
            assert any(b'"JOIN"' in line for line in feed)
            assert len(json.loads(fetch(port, "/members", tls=True)[1])["members"]) == 2
        with pytest.raises((http.client.HTTPException, ConnectionError)):
            fetch(port, "/members")
        key.write_text("-----BEGIN confidential\n")
        assert fetch(port, "/", tls=True)[0] == 200
        until(lambda: "the file is malformed; expected a file in PEM format; the old certificate stays" in caplog.text)


@pytest.mark.parametrize(
    ("key", "cause"), [("", "both files"), (PEM / "other-key.pem", "match http_cert"), ("/dev/zero", "4 MiB")]
)
def test_an_unusable_key_fails_the_start(key, cause):
    with pytest.raises(bruit.InvalidError, match=cause), alone(http=0, http_cert=PEM / "cert.pem", http_key=key):
        pass


def test_a_flood_evicts_only_its_own_connections():
    with alone(http=0) as node, contextlib.ExitStack() as stack:
        node.settled()
        address = ("127.0.0.1", port_of(node))
        slow, *_ = (stack.enter_context(socket.create_connection(address, 30, (f"127.0.0.{n}", 0))) for n in [9] + [1] * 60)
        assert fetch(address[1], "/healthz")[0] == 200
        slow.sendall(b"GET /healthz HTTP/1.0\r\n\r\n")
        assert slow.recv(12) == b"HTTP/1.1 200"


def test_web_pages_need_a_listed_origin():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    upgrade = {"Upgrade": "websocket", "Connection": "upgrade", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": "b" * 24}
    with alone(websocket=f"127.0.0.1:{port}", websocket_origins="https://a.test, https://b.test"):
        for origin, host, is_allowed in [
            ("https://b.test", "gossip.test", True),
            ("http://localhost:1", "localhost:1", True),
            ("http://localhost:2", "localhost:1", False),
            ("http://rebound.test", "rebound.test", False),
            ("https://b.test.evil.test", "localhost", False),
            ("null", "localhost", False),
            ("", "localhost", False),
        ]:
            page = {"Origin": origin, "Host": host}
            assert fetch(port, "/", {**page, **upgrade})[0] == (101 if is_allowed else 403), origin
            posted = fetch(port, "/", {**page, "Content-Type": "application/octet-stream"}, "POST")
            assert (posted[0] != 403) == is_allowed, origin
