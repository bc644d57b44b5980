"""The CLI commands and HTTP routes that the release added. JSON may gain fields."""

import contextlib
import http.client
import json
import pathlib

import bruit
import pytest
from conftest import SOON, cli, cli_json, until


@pytest.fixture
def node(start, monkeypatch):
    node = start("a", data_dir="a", quorum="a", quorum_lease="1m", http=0, http_token="secret", readiness="joined")
    node.agreed("config").refresh(SOON)
    monkeypatch.setenv("BRUIT_ADDRESS", node.address)
    return node


def test_agreed_keys_and_voters(node):
    version = int(cli("agreed put config limit 100 --if-version 0 --ttl 1h --timeout 60s"))
    cli("agreed put config limit 200 --if-version 0 --timeout 60s", code=1)
    assert cli("agreed get config limit --timeout 60s") == "100"
    page = cli_json("agreed list config --after a --count 5 --timeout 60s")
    assert page["revision"] >= version and not page["more"]
    assert page["keys"][0].items() >= {"key": "limit", "value": "100", "version": version, "member": "a", "old": False}.items()
    cli("agreed delete config limit --timeout 60s --if-version", version)
    change = cli_json("agreed watch config --count 1 --timeout 60s --since", version)
    assert change["gone"] and change["ends_transaction"]
    cli("voters set a")
    assert node.address in cli("voters list")
    cli_json("locks")
    cli("snapshot save snapshot")


def test_data_logs_and_stores(node):
    node.map("prices").put("apple", "3")
    node.log("orders").append_all([("paid", b"1"), ("paid", b"2")])
    assert "prices" in cli("data list")
    assert cli_json("data read prices app --kind map --node a")["value"] == "3"
    last = cli_json("log list orders --since 1h --member a --last 1")
    assert cli_json("log get orders", last["id"])["value"] == "2"
    assert cli_json("log stats orders")["events"] == 2
    cli("log readers orders"), cli("log purge orders")
    until(lambda: node.log("orders").stats().events == 0)
    node.stop(timeout=SOON)
    cli("store backup a backup")
    report = cli_json("store inspect backup")
    assert report["intact"] and report["entries"] and not report["problems"]
    cli("store restore backup restored --with-raft")


def test_membership(node, start):
    b = start("b", quorum="a", quorum_lease="1m")
    cli("health --live")
    cli("join", b.address)
    cli("members --expect-alive 2 --wait 60s")
    assert sorted(member["name"] for member in json.loads(cli("serf members -format=json"))["members"]) == ["a", "b"]
    cli("leave --address", b.address)
    until(lambda: node.member("b").state == "left")


def test_offline_commands(start):
    assert cli("keys id", cli("keygen"))
    cli("identity new authority")
    public = bruit.identity("member")
    cli("identity install member", cli("identity certify --authority authority --name m --role voter", public))
    assert public in cli("identity show member")
    start("m", identity="member", identity_authority=bruit.identity("authority"))
    for text, code in [("bind = 127.0.0.1:0", 0), ("probe_interval = often", 2)]:
        pathlib.Path("agent.conf").write_text(text)
        cli("config check agent.conf", code=code)


def test_routes(node):
    def get(route, **headers):
        with contextlib.closing(http.client.HTTPConnection(node.get("http"), timeout=SOON)) as connection:
            connection.request("GET", route, headers=headers)
            response = connection.getresponse()
            return response.status, response.read()

    def is_healthy():
        health = json.loads(get("/health", Authorization="Bearer secret")[1])
        return health["live"] and health["ready"] and isinstance(health["findings"], list)

    until(lambda: get("/livez")[0] == get("/readyz")[0] == 200 and is_healthy())
    assert get("/metrics")[0] == 401
