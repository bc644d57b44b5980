"""The status page during an incident, in headless Chromium."""

import json
import signal

import pytest
from agents import CALM, LIMIT, LINUX
from browser import CHROMIUM, Browser
from conftest import until

pytestmark = [*LINUX, pytest.mark.skipif(not CHROMIUM, reason="there is no Chromium (Debian's package chromium)")]


def shows(tab, selector, text):
    tab.until(f"document.querySelector('{selector}')?.innerText.includes({json.dumps(text)})")


def click(tab, selector):
    tab.until(f"(document.querySelector('{selector}')?.dispatchEvent(new MouseEvent('click')))")


@pytest.mark.parametrize("size", [5, 150])
@pytest.mark.slow
def test_a_dead_member_comes_first(fleet, size):
    a = fleet.agent("a", probe_interval="1s", probe_timeout="900ms", probe_timeout_min="900ms")
    nodes = [fleet.node(f"web-{number:03}", a, **CALM) for number in range(size - 1)]
    a.sees(size)
    with Browser(f"http://{a.host}:9100/") as tab:
        tab.until(f"document.querySelectorAll('#rows tr.alive').length == {size} && problems.hidden")
        victim = nodes[-1]
        nodes[0].wait_for(size, timeout=LIMIT)
        victim.stop()
        nodes[0].suspect(victim.name)
        shows(tab, "#problems .DEAD", victim.name)
        shows(tab, ".trouble #rows tr", victim.name)
        tab.eval("events.remove()")
        tab.call("Page.reload")
        shows(tab, "#events", f"{victim.name} was declared dead")
        click(tab, "#problems .DEAD button")
        shows(tab, "#details", "declared it dead")
        shows(tab, "#details", "reliability\t–")
        shows(tab, "#problems .DEAD code", "bruit forget")
        assert "`" not in tab.eval("document.body.innerText")
        assert tab.problems == []


@pytest.mark.slow
def test_a_page_without_responses_says_that_it_is_stale(fleet):
    a = fleet.agent("a", seed=fleet.host("nobody"))
    with Browser(f"http://{a.host}:9100/") as tab:
        shows(tab, "#problems", "never joined")
        a.process.send_signal(signal.SIGSTOP)
        shows(tab, ".lost #why", "stale")
        a.process.send_signal(signal.SIGCONT)
        tab.until("!why.textContent && !document.querySelector('.lost')")


@pytest.mark.parametrize("token", [None, "secret"])
@pytest.mark.slow
def test_shared_data_is_listed_and_its_values_need_the_token(fleet, token):
    a = fleet.agent("a", "map = prices", "log = orders", quorum="a", quorum_lease="4s", http_token=token, **CALM)
    node = fleet.node("worker", a, quorum="a", quorum_lease="4s", **CALM)
    node.wait_for(2, timeout=LIMIT)
    a.run("kv", "put", "prices", "apple", "<b>3</b>")
    a.run("log", "append", "orders", "7 apples")
    jobs = node.log("orders").consume("billing")
    fleet.callback(next(iter(jobs)).ack)
    until(lambda: "billing" in a.run("log", "readers", "orders"), LIMIT)
    assert a.get(f"/status/values/map-0-{b'prices'.hex()}")[0] == (401 if token else 403)
    with node.lock("nightly"), Browser(f"http://user:{token}@{a.host}:9100/") as tab:
        shows(tab, "#name", "a")
        tab.eval("shared.open = true")
        for row in "prices\tmap\t1", "orders\tbilling\tqueue\t1", "\tworker\t0":
            shows(tab, "#data", row)
        for name, value in [("prices", "<b>3</b>"), ("orders", "7 apples")] if token else []:
            click(tab, f"#data button:has([title={name}])")
            shows(tab, "#details", value)
        assert tab.problems == []
