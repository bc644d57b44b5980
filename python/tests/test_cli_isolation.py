"""The CLI harms neither the terminal that it writes to nor the application that it observes."""

import contextlib
import json
import os
import subprocess
import sys
import threading

import bruit
import pytest
from conftest import alone, until

HOSTILE = "<\x1bc\x9b1A\r\x7f>"


def command(node, line):
    return [sys.executable, "-m", "bruit", *line.split(), "--address", node.address]


@pytest.mark.parametrize(
    "line", ["request a t", "request a t --format json", "request a fail", "query t", "kv get m k", "members"]
)
@pytest.mark.unix("a pseudo-terminal")
@pytest.mark.slow
def test_a_terminal_gets_no_control_characters(line):
    with alone("a", meta={"k": HOSTILE}) as node:
        node.on_message("t", lambda message: message.reply(HOSTILE.encode()))
        node.on_message("fail", lambda message: message.fail(HOSTILE))
        values = node.map("m")
        values["k"] = HOSTILE.encode()
        screen, terminal = os.openpty()
        subprocess.run(command(node, line), stdout=terminal, stderr=terminal, timeout=50)
    os.close(terminal)
    shown = b""
    with open(screen, "rb", buffering=0) as file, contextlib.suppress(OSError):
        while part := file.read(4096):
            shown += part
    assert b"1A" in shown
    assert shown.decode().replace("\r\n", "").isprintable()


def test_a_pipe_gets_the_exact_payload(node):
    node.on_message("t", lambda message: message.reply(HOSTILE.encode()))
    assert subprocess.check_output(command(node, "request a t")).decode() == HOSTILE
    assert json.loads(subprocess.check_output(command(node, "request a t --format json")))["data"] == HOSTILE


def test_oversized_input_is_not_read_to_its_end(node, tmp_path):
    with open(tmp_path / "large", "w+b", buffering=0) as file:
        file.truncate(8 << 20)
        done = subprocess.run(command(node, "send a t -"), stdin=file, capture_output=True, timeout=50)
        assert (done.returncode, b"512 KiB" in done.stderr, file.tell() < 1 << 20) == (1, True, True)


@pytest.fixture
def monitored(node):
    """A second member, and the items of a monitor of the topic `t` at `node`. The monitor blocks while they are not read."""
    words = command(node, "monitor --format json --topic t --topic ready")
    with alone("b", seeds=node.address) as b, subprocess.Popen(words, stdout=subprocess.PIPE) as tool:
        b.wait_for(2, 20)
        first_line = threading.Thread(target=tool.stdout.peek)
        first_line.start()

        def is_ready():
            b.send("a", b"", topic="ready")
            first_line.join(0.02)
            return not first_line.is_alive()

        try:
            b.wait_for(2, timeout=30)
            until(is_ready, 30)
            yield b, (item for item in map(json.loads, tool.stdout) if item.get("topic") != "ready")
        finally:
            tool.kill()


def test_a_monitor_is_not_a_receiver(monitored):
    b, items = monitored
    with pytest.raises(bruit.NoHandlerError):
        b.request("a", b"1", topic="t", timeout=30)
    assert b"E_NO_HANDLER" in subprocess.run(command(b, "send a t 2"), capture_output=True, timeout=50).stderr
    assert [next(items)["data"] for _ in range(2)] == ["1", "2"]


@pytest.mark.slow
def test_a_blocked_monitor_loses_messages_and_learns_how_many(node, monitored):
    (b, items), sent, handled = monitored, 12_000, []
    node.on_message("t", lambda message: handled.append(len(message.data)))
    for _ in range(sent):
        b.send("a", b"." * 100, topic="t", reliable=True, timeout=30)
    until(lambda: len(handled) == sent, 30)
    counts = {"MESSAGE": 0, "OVERFLOW": 0}
    while sum(counts.values()) < sent:
        item = next(items)
        counts[item["kind"]] += item.get("count", 1)
    assert 0 < counts["OVERFLOW"] == sent - counts["MESSAGE"]
