"""What a node serves for monitoring (option `http`): Prometheus reads it, and a browser shows it.

Both are real, and started by the tests on 127.0.0.1. A test whose program is not installed says so and is skipped.
"""

from __future__ import annotations

import itertools
import json
import pathlib
import re
import shutil
import subprocess
import urllib.error
import urllib.parse
import urllib.request

import bruit
import pytest
from browser import CHROMIUM, Browser
from bruit.testing import cluster
from conftest import until

MONITORING = pathlib.Path(__file__).parents[2] / "packaging" / "monitoring"
NO_PROMETHEUS = "prometheus and promtool are not installed (Debian's package prometheus)"
NO_CHROMIUM = "there is no Chromium (Debian's package chromium)"

# Timers that a busy machine can keep, so that no member that runs is suspected.
CALM = {"probe_interval": "1s", "probe_timeout": "900ms", "probe_timeout_min": "900ms", "probe_indirect_timeout": "30s"}


def read(url: str) -> str:
    # No proxy of the environment may come between.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(url, timeout=20) as answer:
        return answer.read().decode()


def test_a_node_serves_what_its_calls_return():
    with cluster(2, timeout=60, http=0, **CALM) as (a, b):
        at = f"http://{a.get('http')}"
        members = json.loads(read(f"{at}/members"))
        assert [member["name"] for member in members["members"]] == [member.name for member in a.members()]
        a.settled(timeout=60)
        assert read(f"{at}/healthz") == "ok\n"
        assert read(f"{at}/metrics").splitlines()[0] == a.metrics().splitlines()[0]
        assert a.get("http") != b.get("http")
        a.leave()
        with pytest.raises(urllib.error.HTTPError, match="503"):
            read(f"{at}/healthz")


def test_the_address_is_checked():
    with pytest.raises(bruit.AddressError, match="expected a port"):
        bruit.Node(http="localhost")


@pytest.mark.skipif(not (shutil.which("prometheus") and shutil.which("promtool")), reason=NO_PROMETHEUS)
@pytest.mark.timeout(180)
@pytest.mark.slow
def test_prometheus_reads_the_metrics_and_knows_the_rules_and_the_dashboard(tmp_path):
    check = subprocess.run(["promtool", "check", "rules", MONITORING / "alerts.yml"], capture_output=True, text=True)
    assert check.returncode == 0, check.stdout + check.stderr
    fire = subprocess.run(["promtool", "test", "rules", MONITORING / "alerts_test.yml"], capture_output=True, text=True)
    assert fire.returncode == 0, fire.stdout + fire.stderr
    with cluster(2, timeout=60, http=0, quorum="n0", **CALM) as nodes:
        lint = subprocess.run(["promtool", "check", "metrics"], input=nodes[0].metrics(), capture_output=True, text=True)
        assert (lint.returncode, lint.stdout + lint.stderr) == (0, "")
        targets = [node.get("http") for node in nodes]
        config = {
            "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(MONITORING / "alerts.yml")],
            "scrape_configs": [{"job_name": "bruit", "static_configs": [{"targets": targets}]}],
        }
        # JSON is YAML.
        (tmp_path / "prometheus.yml").write_text(json.dumps(config))
        command = ["prometheus", f"--config.file={tmp_path}/prometheus.yml", f"--storage.tsdb.path={tmp_path}/data"]
        with (tmp_path / "log").open("w") as log:
            server = subprocess.Popen([*command, "--web.listen-address=127.0.0.1:0"], stdout=log, stderr=log)

        def ask(query: str) -> list[str]:
            """The values that a query gives."""
            assert server.poll() is None, (tmp_path / "log").read_text()
            at = re.search(r'"Listening on" address=(\S+)\s', (tmp_path / "log").read_text())
            if not at:
                return []
            try:
                text = read(f"http://{at[1]}/api/v1/query?query={urllib.parse.quote(query)}")
            except urllib.error.HTTPError as e:
                # 503: it is starting.
                assert e.code == 503, f"{query}: {e.read().decode()}"
                return []
            return [sample["value"][1] for sample in json.loads(text)["data"]["result"]]

        try:
            until(lambda: ask('bruit_members{state="alive"}') == ["2", "2"], 60)
            until(lambda: ask("max(bruit_quorum_has_leader)") == ["1"], 60)
            # Two samples of each counter, which rates need.
            until(lambda: ask("count(rate(bruit_received_bytes_total[1m]))") == ["4"], 60)
            for panel in json.loads((MONITORING / "grafana.json").read_text())["panels"]:
                for target in panel["targets"]:
                    query = target["expr"].replace("$job", "bruit").replace("$instance", ".+")
                    query = query.replace("$__rate_interval", "1m")
                    # After a scrape that was late, Prometheus has no present values until the next one.
                    until(lambda query=query: ask(query) or query.endswith("> 0"), 60)
        finally:
            server.terminate()
            server.wait()


@pytest.mark.skipif(not CHROMIUM, reason=NO_CHROMIUM)
@pytest.mark.timeout(180)
@pytest.mark.slow
def test_the_page_shows_the_cluster_in_a_browser():
    evil = "<img src=x onerror=document.title='broken'>"
    with cluster(3, timeout=60, http=0, quorum="n0", **CALM) as nodes:
        a, b, c = nodes
        b.meta["note"] = evil
        with Browser(f"http://{a.get('http')}/") as tab:
            rows = "[...document.querySelectorAll('#rows tr')]"
            tab.until(f"{rows}.length == 3 && document.querySelectorAll('#map .member').length == 3")
            assert tab.eval("document.querySelector('h1').textContent") == a.name
            # Texts of members are text.
            tab.until(f"{rows}.some(row => row.textContent.includes({json.dumps(evil)}))")
            assert tab.eval("document.querySelectorAll('img').length") == 0
            tab.until(f"document.querySelector('#tiles').textContent.includes('Leader{a.name}')")

            # Sorted by state and name, and the other way round.
            names = f"{rows}.map(row => row.querySelector('b').textContent)"
            assert tab.eval(names) == sorted(node.name for node in nodes)
            for _ in range(2):
                tab.eval("document.querySelector('[data-key=name] button').click()")
            assert tab.eval(names) == sorted((node.name for node in nodes), reverse=True)
            tab.eval("filter.value = 'note='; filter.dispatchEvent(new Event('input'))")
            assert tab.eval(names) == [b.name]
            tab.eval("filter.value = ''; filter.dispatchEvent(new Event('input'))")

            # What happens appears by itself. The page follows events as soon as it shows one.
            def shows_a_change() -> bool:
                b.meta["count"] = str(next(numbers))
                return bool(tab.eval("document.querySelector('#events').textContent.includes('changed its tags')"))

            numbers = itertools.count()
            until(shows_a_change, 60)
            # The table is renewed although events never pause.
            b.meta["storm"] = "begun"
            until(lambda: shows_a_change() and tab.eval(f"{rows}.some(row => row.textContent.includes('storm=begun'))"), 60)
            c.leave()
            tab.until(f"document.querySelector('#events').textContent.includes('{c.name} left')")
            tab.until("document.querySelectorAll('#rows tr.left').length == 1")
            assert tab.problems == []

            # Nothing runs while nobody looks.
            tab.eval("Object.defineProperty(document, 'hidden', {value: true})")
            tab.eval("document.dispatchEvent(new Event('visibilitychange'))")
            # Requests are answered one after the other, so an earlier one is counted now.
            tab.eval("fetch('healthz').then(answer => answer.text())")
            asked = a.stats()["http_requests"]
            # A minute passes at once for the timers of the page.
            tab.eval("void (window.later = new Promise(done => setTimeout(done, 60_000)))")
            tab.call("Emulation.setVirtualTimePolicy", policy="advance", budget=61_000)
            tab.eval("later")
            read(f"http://{a.get('http')}/metrics")
            assert a.stats()["http_requests"] == asked + 1
