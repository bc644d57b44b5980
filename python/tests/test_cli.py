"""The command-line tool in the package."""

import json
import subprocess
import sys

import bruit


def run(*words: str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run([sys.executable, "-m", "bruit", *words], capture_output=True, text=True, timeout=50)


def test_the_tool_asks_a_running_program():
    with bruit.Node("a", bind="127.0.0.1:0", meta={"role": "db"}) as node:
        done = run("members", "--address", node.address, "--format", "json")
        assert done.returncode == 0, done.stderr
        (member,) = json.loads(done.stdout)["members"]
        assert (member["name"], member["addr"], member["tags"]) == ("a", node.address, {"role": "db"})


def test_wrong_words_have_their_exit_code():
    done = run("dance")
    assert (done.returncode, "no such command" in done.stderr) == (2, True)
