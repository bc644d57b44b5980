"""Downloads current servers into build/servers. Nothing is installed on the system."""

from __future__ import annotations

import os
import pathlib
import re
import subprocess
from collections.abc import Sequence

from samples import Trouble

ROOT = pathlib.Path(__file__).resolve().parents[2]
BUILT = ROOT / "build" / "servers"

FROM_CONDA = {"redis": "redis-server", "valkey": "valkey-server"}

# conda-forge lacks these or has old versions. They are Go and Java programs, so Debian's next release runs on older systems too.
DEBIAN = "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian forky main"
JAVA_LIBRARIES = ("zookeeper", "commons-io", "dropwizard-metrics", "netty", "netty-buffer", "netty-common", "slf4j", "snappy")
FROM_DEBIAN = {
    "etcd": ["etcd-server", "etcd-client"],
    "nats": ["nats-server"],
    "zookeeper": [f"lib{name}-java" for name in JAVA_LIBRARIES],
}

JARS = ("zookeeper", "zookeeper-jute", "commons-io", "metrics-core", "netty-*", "snappy-java", "slf4j-api", "slf4j-simple")
SERVERS = (*FROM_CONDA, *FROM_DEBIAN)


def output(command: Sequence[str], limit: float = 300.0, folder: pathlib.Path = ROOT) -> str:
    """The output of a command that has to succeed."""
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=limit, check=False, cwd=folder, stdin=subprocess.DEVNULL
        )
    except FileNotFoundError:
        raise Trouble(f"{command[0]} is not on the PATH; install it") from None
    except subprocess.TimeoutExpired:
        raise Trouble(f"{command[0]} took more than {limit:.0f} s") from None
    if done.returncode:
        # Rust ends a panic with a note.
        said = [line for line in done.stderr.splitlines() if line.strip() and not line.startswith("note:")]
        last = said[-1] if said else f"exit code {done.returncode}"
        raise Trouble(f"{pathlib.Path(command[0]).name} {command[1]}: {last[:300]}")
    return done.stdout


def fetch(server: str) -> str:
    """Downloads a server unless that was done before, and returns its version."""
    prefix = BUILT / server
    if not (prefix / "fetched").exists():
        print(f"== downloading {server}", flush=True)
        if server in FROM_CONDA:
            output(["micromamba", "create", "--yes", "--prefix", str(prefix), "--channel", "conda-forge", FROM_CONDA[server]])
        else:
            unpack_from_debian(FROM_DEBIAN[server], prefix)
        (prefix / "fetched").touch()
    banner = output(java("version.VersionInfoMain") if server == "zookeeper" else [program(server), "--version"])
    if found := re.search(r"\d+\.\d+\.\d+", banner):
        return found[0]
    raise Trouble(f"{server} printed no version; delete {prefix} to download it again")


def unpack_from_debian(packages: Sequence[str], prefix: pathlib.Path) -> None:
    state = BUILT / "apt"
    (state / "lists" / "partial").mkdir(parents=True, exist_ok=True)
    (state / "sources.list").write_text(DEBIAN + "\n", encoding="utf-8")
    options = {
        "Dir::Etc::SourceList": state / "sources.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": state / "lists",
        "Dir::State::status": os.devnull,
        "Dir::Cache": state,
    }
    for action in ["update"], ["download", *packages]:
        output(["apt-get", *action, *(f"--option={name}={value}" for name, value in options.items())], folder=state)
    for package in state.glob("*.deb"):
        output(["dpkg-deb", "--extract", str(package), str(prefix)])
        package.unlink()


def program(server: str) -> str:
    paths = {"etcd": "usr/bin/etcd", "nats": "usr/sbin/nats-server"}
    return str(BUILT / server / paths.get(server, f"bin/{server}-server"))


def java(main_class: str) -> list[str]:
    """The command that runs a class of ZooKeeper."""
    jars = [str(path) for name in JARS for path in (BUILT / "zookeeper/usr/share/java").glob(f"{name}.jar")]
    options = ["-Xmx1000m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", ":".join(jars)]
    return ["java", *options, f"org.apache.zookeeper.{main_class}"]
