"""Runs one script against Serf and against `bruit serf`, and compares the results."""

import concurrent.futures
import json
import os
import re
import select
import shutil
import signal
import subprocess
import threading

import pytest
from agents import CLI, KEY, LIMIT, LINUX, OTHER_KEY, Fleet
from conftest import until

pytestmark = [*LINUX, pytest.mark.skipif(not shutil.which("serf"), reason="Serf is not installed (Debian's package serf)")]

HANDLERS = [
    "query:echo=cat",
    "query:stderr=echo out; echo err >&2",
    "query:fail=echo x; exit 1",
    "query:env=echo $SERF_EVENT $SERF_QUERY_NAME $SERF_SELF_NAME $SERF_SELF_ROLE $SERF_TAG_MY_ZONE",
    'user:deploy=echo "$SERF_USER_EVENT $(cat)" >>events.$SERF_SELF_NAME',
    'member-join,member-update,member-failed,member-leave=cut -f1-3 | sed "s/^/$SERF_EVENT /" >>events.$SERF_SELF_NAME',
]

COMMANDS = """
members
members -tag role=
members -tag role=.*
members -tag role=web
members -name=a|c -status=alive
members -name=nobody -format=json
members -name=(
members -colour
query -timeout=8s echo -
query -timeout=8s -no-ack -node b echo -format=json
query -timeout=8s -tag role=web env
query -timeout=8s -tag role=.* stderr
query -timeout=8s fail
query -timeout=0 -node nobody echo
event -coalesce=0 deploy -format=json
event
rtt b
force-leave nobody
tags
"""


def script(fleet, serf):
    fleet.path.joinpath("conf.d").mkdir(parents=True)
    a, b, c, nobody = map(fleet.host, ["a", "b", "c", "nobody"])
    results, dispatching = {}, threading.Lock()
    how = {"cwd": fleet.path, "env": {**os.environ, "SERF_RPC_ADDR": f"{a}:7373", "BRUIT_KEY_FILE": "keyring"}}

    def write(file, value):
        fleet.path.joinpath(file).write_text(json.dumps(value, indent=2))

    def read(file):
        return fleet.path.joinpath(file).read_text() if fleet.path.joinpath(file).exists() else ""

    def normalized(text):
        """Serf orders members and tags at random, and trims only the last line."""
        text = re.sub(r"(?m) +$", "", text)
        text = re.sub(r"127\.\d+\.\d+|[\d.]+ ms", "N", text)
        return sorted(re.sub(r"\S+,\S+", lambda tags: ",".join(sorted(tags[0].split(","))), text).splitlines())

    def run(line):
        # Serf tracks queries by Lamport time, so of two that start together one can lose its responses.
        with dispatching:
            process = fleet.spawn([*serf, *line.split()], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, **how)
            if line.startswith("query"):
                select.select([process.stdout], [], [], LIMIT)
        output, _ = process.communicate(timeout=LIMIT)
        return process.returncode or normalized(output)

    def agent(flags):
        return fleet.spawn([*serf, "agent", *flags.split()], stdout=subprocess.DEVNULL, **how)

    def handled(event):
        until(lambda: event in read("events.a"), LIMIT)

    write("keyring", [KEY])
    write("conf.d/1.json", {"node_name": "overridden", "event_handlers": HANDLERS, "leave_on_terminate": True})
    own = {"node_name": "a", "bind": a, "rpc_addr": f"{a}:7373", "keyring_file": "keyring", "reconnect_timeout": "72h"}
    write("conf.d/2.json", {**own, "tags": {"role": "webserver", "my-zone": "eu"}})
    first = agent("-config-dir conf.d")
    handled("member-join a")
    agent(f"-config-file=conf.d/1.json -node=b -bind={b} -rpc-addr={b}:7373 -encrypt={KEY} -retry-join={a} -tags-file=tags")
    handled("member-join b")
    until(lambda: run("rtt b") != 1, LIMIT)
    commands = COMMANDS.strip().splitlines()
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        results.update(zip(commands, pool.map(run, commands)))
    handled("deploy")

    results["tags"] = run(f"tags -rpc-addr={b}:7373 -delete x -set x=2")
    until(lambda: '"x": "2"' in read("tags"), LIMIT)
    handled("member-update b")
    write("conf.d/2.json", {**own, "tags": {"role": "db"}})
    first.send_signal(signal.SIGHUP)
    handled("member-update a")

    flags = f"-node=c -role=cache -bind={c} -rpc-addr={c}:7373 -encrypt={KEY}"
    write("typo.json", {"nodename": "c"})
    results["bad starts"] = [run(f"agent {flags} {more}") for more in (f"-join={nobody}", "-config-file=typo.json")]
    third = agent(f"{flags} -snapshot=snapshot -rejoin -log-level=WARN")
    until(lambda: run(f"members -rpc-addr={c}:7373") != 1, LIMIT)
    results["join"] = run(f"join {nobody}"), run(f"join {c}")
    handled("member-join c")
    third.kill()
    handled("member-failed c")
    results["failed"] = run("members"), run("force-leave c")
    handled("member-leave c")

    results["leave"] = run(f"leave -rpc-addr={b}:7373")
    handled("member-leave b")
    results["keys"] = [run(f"keys -{step}") for step in (f"install={OTHER_KEY}", f"use={OTHER_KEY}", f"remove={KEY}")]
    until(lambda: KEY not in read("keyring"), LIMIT)
    return {**results, "keyring": json.loads(read("keyring")), "events": set(normalized(read("events.a")))}


@pytest.mark.slow
def test_a_script_gets_the_same_results(tmp_path):
    with Fleet(tmp_path / "serf") as theirs, Fleet(tmp_path / "bruit") as ours, concurrent.futures.ThreadPoolExecutor() as pool:
        expected = pool.submit(script, theirs, ["serf"])
        assert script(ours, [*CLI, "serf"]) == expected.result()
