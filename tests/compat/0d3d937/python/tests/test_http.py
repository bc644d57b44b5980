"""The routes of the option `http`. Answers may gain fields and metrics."""

import json
import urllib.error
import urllib.request

import pytest
from conftest import alone


def get(node, route):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    return opener.open(f"http://{node.get('http')}{route}", timeout=20)


def test_every_route_answers():
    with alone("a", http=0, meta={"role": "db"}) as node:
        node.settled(timeout=20)
        with get(node, "/") as page:
            assert page.headers.get_content_type() == "text/html"
        with get(node, "/healthz") as health:
            assert health.read() == b"ok\n"
        with get(node, "/metrics") as metrics:
            assert 'bruit_members{state="alive"} 1' in metrics.read().decode().splitlines()
        with get(node, "/members") as members:
            view = json.load(members)
        (member,) = view["members"]
        assert (view["local"], member["name"], member["state"]) == ("a", "a", "alive")
        assert (member["address"], member["meta"]) == (node.address, {"role": "db"})
        with get(node, "/events") as events:
            assert events.headers.get_content_type() == "text/event-stream"
        node.leave()
        with pytest.raises(urllib.error.HTTPError, match="503") as refused:
            get(node, "/healthz")
        refused.value.close()
