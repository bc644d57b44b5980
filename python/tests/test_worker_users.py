"""Workers and commands of different Unix users and containers."""

from __future__ import annotations

import contextlib
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import bruit
import pytest
from conftest import until

pytestmark = pytest.mark.unix("file modes and user IDs")

NOBODY = 65534

SERVICE = f"""
import os, sys, tempfile, bruit
# Loads all modules while they are readable.
with tempfile.TemporaryDirectory() as other, bruit.worker(other):
    pass
os.setgid({NOBODY}), os.setuid({NOBODY})
with bruit.worker(sys.argv[1], log_level=40) as node:
    node.counter("starts").add(1)
    print("starts", node.counter("starts").value)
"""

CONTAINER = """
import sys, bruit
try:
    with bruit.worker(sys.argv[1], edition=2, bind=sys.argv[2], log_level=40) as node:
        node.log("orders").append(node.name)
        print(len([*node.log("orders").read(timeout=60)]), flush=True)
        sys.stdin.read()
except bruit.AddressError as error:
    print(error, flush=True)
"""


@pytest.fixture
def service_directory():
    if os.geteuid() != 0:
        pytest.skip("needs root")
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        os.chown(directory, NOBODY, NOBODY)
        yield pathlib.Path(directory)


def owners(directory):
    return {path.lstat().st_uid for path in directory.rglob("*")}


@pytest.mark.parametrize("exists", [True, False], ids=["after the service", "before it"])
def test_root_is_refused_and_does_not_lock_the_service_out(service_directory, script, exists):
    state = service_directory / "var" / "state"
    if exists:
        script(SERVICE, str(state)).succeed(120)
    with pytest.raises(bruit.AuthError, match=f"sudo -u '#{NOBODY}'"):
        bruit.worker(state)
    assert owners(service_directory) == {NOBODY}
    assert script(SERVICE, str(state)).expect("starts", 120) == str(1 + exists)


def test_a_slot_that_root_has_left_behind_is_skipped(service_directory, script):
    script(SERVICE, str(service_directory)).succeed(120)
    (service_directory / "slots/1").mkdir(mode=0o700)
    assert script(SERVICE, str(service_directory)).expect("starts", 120) == "2"


def test_what_root_writes_for_a_service_belongs_to_that_service(service_directory, tmp_path):
    with bruit.join(
        "a", bind="127.0.0.1:0", quorum="a", keys=bruit.generate_key(), data_dir=service_directory / "a/data"
    ) as node:
        node.log("orders").append(b"17")
        node.map("stock").put("pears", "12")
    bruit.identity(service_directory / "identity")
    assert owners(service_directory) == {NOBODY}
    # Its identity may also be in a directory of root's.
    bruit.identity(identity := tmp_path / "identity")
    os.chown(identity, NOBODY, NOBODY)
    bruit.certify(tmp_path / "authority", identity, name="a")
    assert identity.stat().st_uid == NOBODY


def test_root_gives_away_no_file_that_a_link_leads_to(service_directory, tmp_path):
    (secret := tmp_path / "secret").touch()
    (service_directory / "lock").symlink_to(secret)
    with bruit.Node(bind="127.0.0.1:0", data_dir=service_directory):
        assert secret.stat().st_uid == 0


@pytest.mark.parametrize(("entry", "mode"), [(".", 0o777), (".", 0o1777), ("key", 0o606), ("key", 0o660)])
def test_a_directory_or_key_that_others_can_write_is_refused(tmp_path, entry, mode):
    with bruit.worker(tmp_path):
        (tmp_path / entry).chmod(mode)
    with pytest.raises(bruit.AuthError, match="chmod -R go-rwx"):
        bruit.worker(tmp_path)


@pytest.mark.parametrize(("entry", "mode", "repaired"), [(".", 0o775, 0o755), ("key", 0o644, 0o600)])
def test_the_modes_of_a_common_umask_are_repaired(tmp_path, caplog, entry, mode, repaired):
    with bruit.worker(tmp_path):
        (tmp_path / entry).chmod(mode)
    with bruit.worker(tmp_path):
        until(lambda: "was open to other users" in caplog.text)
    assert (tmp_path / entry).stat().st_mode & 0o777 == repaired


def test_a_kubernetes_volume_with_fsgroup_is_accepted(tmp_path):
    with bruit.worker(tmp_path, edition=2) as node:
        node.log("orders").append(b"17")
    for path in (tmp_path, *tmp_path.rglob("*")):
        path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))
    with bruit.worker(tmp_path, edition=2) as node:
        assert len([*node.log("orders").read(timeout=60)]) == 1


@pytest.fixture
def containers():
    """Two network namespaces with a link between them. Returns a function that starts a worker in one."""
    if not shutil.which("ip") or not shutil.which("nsenter") or subprocess.run(["unshare", "-n", "true"]).returncode:
        pytest.skip("needs network namespaces")
    with contextlib.ExitStack() as stack:

        def spawn(*command):
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
            stack.callback(process.kill)
            return process, process.stdout.readline().strip()

        pids = [spawn("unshare", "-n", "sh", "-c", "echo; exec cat")[0].pid for _ in range(2)]

        def ip(number, *commands):
            enter = ["nsenter", "-n", "-t", str(pids[number]), "ip", "-batch", "-"]
            subprocess.run(enter, input="\n".join(commands), text=True, check=True)

        ip(0, f"link add eth0 type veth peer name eth0 netns {pids[1]}")
        for number in range(2):
            ip(
                number,
                "link set lo up",
                f"addr add 10.77.0.{number + 1}/24 dev eth0",
                "link set eth0 up",
                "route add default dev eth0",
            )

        def start(number, directory, bind):
            enter = ["nsenter", "-n", "-t", str(pids[number]), "unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
            return spawn(*enter, sys.executable, "-c", CONTAINER, str(directory), bind)

        start.ip = ip
        yield start


@pytest.mark.linux("namespaces")
@pytest.mark.parametrize(("second", "bind"), [(0, "127.0.0.1:0"), (1, "0.0.0.0:0")], ids=["one namespace", "one network"])
def test_two_containers_share_a_volume(tmp_path, containers, second, bind):
    web, count = containers(0, tmp_path, bind)
    assert (count, containers(second, tmp_path, bind)[1]) == ("1", "2")
    web.kill()
    web.wait()
    assert containers(0, tmp_path, bind)[1] == "3"


@pytest.mark.linux("namespaces")
@pytest.mark.parametrize("binds", [("127.0.0.1:0", "127.0.0.1:0"), ("0.0.0.0:0", "127.0.0.1:0"), ("10.77.0.1:0", "10.77.0.2:0")])
def test_a_container_that_cannot_reach_the_others_is_told_why(tmp_path, containers, binds):
    assert containers(0, tmp_path, binds[0])[1] == "1"
    containers.ip(1, "route add blackhole 10.77.0.1/32")
    assert "another container" in containers(1, tmp_path, binds[1])[1]
