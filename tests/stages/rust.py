"""Runs the programs that `cargo test --no-run --message-format json` has built."""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
from pathlib import Path


def main() -> bool:
    parser = argparse.ArgumentParser(prog="stages.rust", description=__doc__)
    parser.add_argument("messages", type=Path, help="cargo's output")
    parser.add_argument("--programs", nargs="+", default=[], help="run only these programs")
    parser.add_argument("--without", nargs="+", default=[], help="run all other programs")
    parser.add_argument("--only", nargs="+", default=[], help="run the tests whose names contain one of these")
    parser.add_argument("--skip", nargs="+", default=[], help="omit the tests whose names contain one of these")
    parser.add_argument("--slow", action="store_true", help='run the tests with #[ignore = "slow"] instead of the others')
    parser.add_argument("--threads", type=int)
    parser.add_argument("--pass", dest="options", action="append", default=[], help="an argument for the programs")
    arguments = parser.parse_args()

    messages = list(map(json.loads, arguments.messages.read_text().splitlines()))
    for message in messages:
        if "staticlib" in message.get("target", {}).get("kind", ()) and not message["profile"]["test"]:
            os.environ.setdefault("BRUIT_LIB_DIR", str(Path(message["filenames"][0]).parent))
    built = [message for message in messages if message.get("executable") and message["profile"]["test"]]
    names = {message["target"]["name"] for message in built}
    if unknown := {*arguments.programs, *arguments.without} - names:
        parser.error(f"cargo has built no program {sorted(unknown)}; it has built {sorted(names)}")
    chosen = set(arguments.programs or names) - set(arguments.without)
    filters = [*arguments.only, *(f"--skip={name}" for name in arguments.skip), *arguments.options]
    threads = [f"--test-threads={arguments.threads}"] if arguments.threads else []

    failed = []
    for message in (message for message in built if message["target"]["name"] in chosen):
        program, selection = message["executable"], filters
        if arguments.slow:
            if not (tests := slow_tests(program, filters)):
                continue
            selection = ["--ignored", "--exact", *tests]
        print(f"== {message['target']['src_path']}", flush=True)
        if subprocess.call([program, *selection, *threads], cwd=Path(message["manifest_path"]).parent):
            failed.append(message["target"]["name"])
    if failed:
        print("failed programs:", *failed)
    return not failed


def slow_tests(program: str, filters: list[str]) -> list[str]:
    """Other ignored tests are soaks or child processes. A program prints the reason only when it is asked to run the test."""
    listed = subprocess.check_output([program, "--list", "--ignored", *filters], text=True)
    ignored = re.findall(r"^(\S+): test$", listed, re.MULTILINE)
    reasons = subprocess.check_output([program, "--exact", *ignored], text=True) if ignored else ""
    return re.findall(r"^test (\S+) .*ignored, slow$", reasons, re.MULTILINE)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
