"""Fetches the servers as packages of this system (Debian, Ubuntu), and unpacks them below build/servers. Nothing is installed."""

from __future__ import annotations

import os
import pathlib
import re
import shutil
import subprocess
from collections.abc import Sequence

from samples import Trouble

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
BUILT = ROOT / "build" / "servers"
UNPACKED = BUILT / "root"
PACKAGES = ("redis-server", "etcd-server", "nats-server", "zookeeper")
# Unpacked even if they are installed: the program redis-server is a link to a file of redis-tools in the same folder.
ALWAYS = ("redis-tools",)


def output(command: Sequence[str], limit: float = 300.0, folder: pathlib.Path = ROOT) -> str:
    """The output of a command that has to succeed."""
    try:
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            timeout=limit,
            check=False,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            env=environment(),
        )
    except FileNotFoundError:
        raise Trouble(f"there is no {command[0]}") from None
    except subprocess.TimeoutExpired:
        raise Trouble(f"{command[0]} took more than {limit:.0f} s") from None
    if done.returncode:
        # Rust ends a panic with a note.
        said = [line for line in done.stderr.splitlines() if line.strip() and not line.startswith("note:")]
        last = said[-1] if said else f"exit code {done.returncode}"
        raise Trouble(f"{pathlib.Path(command[0]).name} {command[1]}: {last[:300]}")
    return done.stdout


def environment() -> dict[str, str]:
    """Programs find the unpacked libraries."""
    folders = sorted({str(path.parent) for path in UNPACKED.glob("**/lib*.so*")})
    others = os.environ.get("LD_LIBRARY_PATH")
    return {**os.environ, "LC_ALL": "C", "LD_LIBRARY_PATH": ":".join([*folders, *([others] if others else [])])}


def program(name: str) -> str:
    """An unpacked program, or else an installed one."""
    folders = [str(UNPACKED / "usr" / folder) for folder in ("bin", "sbin")]
    if found := shutil.which(name, path=os.pathsep.join([*folders, os.environ.get("PATH", os.defpath)])):
        return found
    raise Trouble(f"{name} is neither installed nor below {UNPACKED.relative_to(ROOT)}")


# What a server of ZooKeeper needs without its console for administrators.
JARS = {"zookeeper": ("zookeeper", "zookeeper-jute", "metrics-core", "snappy-java", "slf4j-api", "slf4j-simple")}


def jars(server: str) -> list[str]:
    """The Java archives of a server, unpacked or installed."""
    found = []
    for name in JARS[server]:
        places = [pathlib.Path(root, "usr/share/java", f"{name}.jar") for root in (UNPACKED, "/")]
        if not any(place.exists() for place in places):
            raise Trouble(f"{name}.jar is neither installed nor below {UNPACKED.relative_to(ROOT)}")
        found.append(str(next(place for place in places if place.exists())))
    return found


def fetch() -> None:
    """Downloads what is missing, with the libraries that this system does not have."""
    marker, wanted = BUILT / "fetched", "\n".join(PACKAGES + ALWAYS)
    if marker.exists() and marker.read_text(encoding="utf-8") == wanted:
        return
    plan = output(["apt-get", "install", "--simulate", "--no-install-recommends", *PACKAGES])
    missing = sorted({*re.findall(r"^Inst (\S+)", plan, re.MULTILINE), *ALWAYS})
    shutil.rmtree(UNPACKED, ignore_errors=True)
    UNPACKED.mkdir(parents=True)
    # The usual user for downloads may not write here.
    user = ["-o", "APT::Sandbox::User=root"] if os.getuid() == 0 else []
    output(["apt-get", "download", *user, *missing], folder=BUILT)
    for package in BUILT.glob("*.deb"):
        output(["dpkg-deb", "--extract", str(package), str(UNPACKED)])
        package.unlink()
    marker.write_text(wanted, encoding="utf-8")


def versions(etcd: str | None = None) -> dict[str, str]:
    """The versions of the servers by the names that `make bench-servers` has for them. `etcd` is the path of another etcd."""
    found = {
        "redis": version("redis-server", r"v=(\S+)"),
        "etcd": version(etcd or "etcd", r"etcd Version: (\S+)"),
        "nats": version("nats-server", r"v(\d\S+)"),
    }
    # The version is in the name of another archive beside this one.
    archives = pathlib.Path(jars("zookeeper")[0]).parent.glob("zookeeper-[0-9]*.jar")
    found["zookeeper"] = next((archive.stem.partition("-")[2] for archive in archives), "unknown")
    return found


def version(name: str, pattern: str) -> str:
    found = re.search(pattern, output([program(name), "--version"]))
    return found[1] if found else "unknown"
