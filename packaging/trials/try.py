"""Installs each package on a system that has nothing else, and uses it there: `make test-packages`.

The systems are folders with a few packages of this machine, in build/trials/systems. Each trial gets its own layer above
one. After the trials that fetch sources, this process moves into a network of its own, so that all members of the trials see
only each other. The commands for containers come from the files in packaging/docker and packaging/kubernetes, with dnsmasq
in the place of the cluster's name server.

    try.py [TRIAL…]      as root, on Debian or Ubuntu, after `make packages`
"""

from __future__ import annotations

import base64
import collections
import concurrent.futures
import contextlib
import ctypes
import functools
import os
import pathlib
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import zipfile
from collections.abc import Callable, Iterator
from typing import Any

import compose_spec
import kubernetes_validate
import system
import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
PACKAGES = ROOT / "build/packages"
BASES = ROOT / "build/trials/systems"
WORK = ROOT / "build/trials/work"
# pip and the command of the Dockerfile share it, so most crates are compiled once.
TARGET = ROOT / "build/trials/target"
VERSION = next(line.split('"')[1] for line in (ROOT / "Cargo.toml").read_text().splitlines() if line.startswith("version"))
PATH = "/opt/rust/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

SYSTEMS = {
    "base": ["adduser", "apt", "python3-venv"],
    "service": ["adduser", "apt", "systemd-sysv"],
    "build": ["apt", "cmake", "gcc", "libc6-dev", "make", "pkg-config", "python3-venv"],
}

# What the trials use on this machine, besides the packages of the systems.
TOOLS = ["busybox-static", "dnsmasq-base", "git", "iproute2", "musl-tools", "xz-utils"]

# The sources are compiled to see that they compile, so quickly.
QUICK = {"CARGO_PROFILE_RELEASE_OPT_LEVEL": "0", "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16", "CARGO_INCREMENTAL": "0"}

C_PROGRAM = """
#include <bruit.h>
#include <stdio.h>
int main(void)
{
    bruit_config *config;
    bruit_node *node;
    if (bruit_config_new(&config) < 0 || bruit_config_set(config, "bind", "127.0.0.1:0") < 0
        || bruit_node_new(config, &node) < 0 || bruit_node_start(node) < 0 || bruit_node_free(node) < 0)
        return 1;
    bruit_config_free(config);
    return puts(bruit_version()) < 0;
}
"""

CMAKE_LISTS = """
cmake_minimum_required(VERSION 3.16)
project(user C)
find_package(bruit REQUIRED)
add_executable(user user.c)
target_link_libraries(user PRIVATE bruit::bruit)
"""

FETCHING_LISTS = """
cmake_minimum_required(VERSION 3.16...4.0)
project(user C)
include(FetchContent)
FetchContent_Declare(bruit URL "${ARCHIVE}")
FetchContent_MakeAvailable(bruit)
add_executable(shared user.c)
target_link_libraries(shared PRIVATE bruit::bruit)
add_executable(static user.c)
target_link_libraries(static PRIVATE bruit::bruit-static)
"""

# Enough to catch a race that crashes one exit in a hundred.
EXITS = 300

# With python/tests/busy_exit.py, the ways in which a thread can be inside bruit when the interpreter exits.
EXIT_IN_HANDLERS = """
import threading, time, bruit
node = bruit.Node("a", bind="127.0.0.1:0", profile="local").start()
inside = threading.Event()

@node.on_event
def busy(event):
    inside.set()
    while True:
        time.sleep(0.0001)

def wait():
    try:
        while True:
            list(node.events(timeout=0.001))
    except bruit.BruitError:
        pass

for _ in range(4):
    threading.Thread(target=wait, daemon=True).start()
other = bruit.Node("b", bind="127.0.0.1:0", profile="local", seeds=[node.address]).start()
assert inside.wait(30)
print("finalizing")
"""

PYTHON_PROGRAM = """
import bruit
with bruit.Node("a", bind="127.0.0.1:0") as a, bruit.Node("b", bind="127.0.0.1:0", seeds=[a.address]) as b:
    print(len(b.settled(timeout=10)))
"""

# Runs under systemd, as a service of its own.
SERVICE_TRIAL = """
set -ex
exec >/trial.log 2>&1
wait_for_it() { bruit members --config /etc/bruit/agent.conf --expect-alive 1 --wait 30s; }
systemctl start bruit
wait_for_it
bruit kv --config /etc/bruit/agent.conf put config apple 3
bruit log --config /etc/bruit/agent.conf append events hello
bruit lock --config /etc/bruit/agent.conf nightly -- true
systemctl reload bruit
sleep 5  # longer than WatchdogSec
test "$(systemctl show --property NRestarts --value bruit)" = 0
systemctl kill --signal KILL bruit
wait_for_it
test "$(systemctl show --property NRestarts --value bruit)" = 1
test "$(bruit kv --config /etc/bruit/agent.conf get config apple)" = 3
systemctl stop bruit
test "$(systemctl show --property Result --value bruit)" = success
echo all is well
"""

SERVICE_UNITS = {
    "trial.service": """
[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
ExecStart=/bin/sh /trial.sh
""",
    "bruit.service.d/trial.conf": """
[Service]
WatchdogSec=2s
""",
}

# Starts systemd in a folder, in namespaces of its own. /proc/sys is read-only, or systemd would change this machine's kernel.
BOOT = """
set -e
mount -t proc proc "$1/proc"
mount --bind -o ro "$1/proc/sys" "$1/proc/sys"
mount -t sysfs -o ro sysfs "$1/sys"
mount -t tmpfs tmpfs "$1/run"
mount -t cgroup2 none "$1/sys/fs/cgroup"
ip link set lo up
exec env -i container=lxc PATH=/usr/sbin:/usr/bin chroot "$1" /sbin/init --unit=trial.service
"""

RUST_PROGRAM = """
use bruit::{Config, Node, Profile, Result, Wait};

fn main() -> Result<()> {
    let node = Node::new(&Config::builder(Profile::Lan).bind("127.0.0.1:0").build()?, None)?;
    node.start()?;
    println!("{}", node.members()?.live().count());
    node.leave(Wait::Forever)
}
"""


def output(*command: object, **options: Any) -> str:
    options = {"timeout": 1800, **options}
    done = subprocess.run([str(word) for word in command], check=False, capture_output=True, text=True, **options)
    assert done.returncode == 0, f"{shlex.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return str(done.stdout).strip()


def both_outputs(*command: object, **options: Any) -> str:
    """Standard output and standard error."""
    return output("sh", "-c", 'exec "$@" 2>&1', "sh", *command, **options)


def which(tool: str) -> str:
    path = shutil.which(tool)
    assert path, f"{tool} is not on the PATH"
    return path


def succeeds(*command: str) -> bool:
    return subprocess.run(command, check=False, capture_output=True).returncode == 0


def until(condition: Callable[[], object], seconds: float = 30) -> None:
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, f"waited {seconds} s for {condition}"
        time.sleep(0.1)


class System:
    """A Debian system in a folder: a layer above one of SYSTEMS."""

    def __init__(self, kind: str, name: str) -> None:
        self.path = WORK / name / "root"
        layers = [WORK / name / part for part in ("root", "upper", "work")]
        for layer in layers:
            layer.mkdir(parents=True)
        lower = made(kind)
        output("mount", "-t", "overlay", "overlay", "-o", f"lowerdir={lower},upperdir={layers[1]},workdir={layers[2]}", self.path)
        output("mount", "-t", "proc", "proc", self.path / "proc")

    def run(self, *command: str, **environment: str) -> str:
        """A command that is one word with blanks is for the shell."""
        words = ["sh", "-c", command[0]] if len(command) == 1 and " " in str(command[0]) else command
        settings = [
            f"{key}={value}" for key, value in {"PATH": PATH, "HOME": "/root", "LC_ALL": "C.UTF-8", **environment}.items()
        ]
        return output("chroot", self.path, "env", "-i", *settings, *words)

    def give(self, *files: pathlib.Path) -> list[str]:
        """Copies files into /opt/given, and returns their paths there."""
        given = self.path / "opt/given"
        given.mkdir(parents=True, exist_ok=True)
        return [f"/opt/given/{pathlib.Path(shutil.copy(file, given)).name}" for file in files]

    def mount(self, source: pathlib.Path | str, target: str) -> None:
        (self.path / target).mkdir(parents=True, exist_ok=True)
        output("mount", "--bind", source, self.path / target)
        output("mount", "-o", "remount,ro,bind", self.path / target)


def made(kind: str) -> pathlib.Path:
    folder = BASES / kind
    if not folder.exists():
        part = folder.with_name(f"{kind}.part")
        output("rm", "-rf", "--one-file-system", part)
        system.make(part, SYSTEMS[kind])
        part.rename(folder)
    return folder


def package(pattern: str) -> pathlib.Path:
    found = sorted(PACKAGES.glob(pattern))
    assert found, f"build/packages has no {pattern}: run `make packages`"
    return found[-1]


## With the network, because cargo, pip, apt and micromamba fetch what they need.


def online_pip_installs_from_the_archive_and_from_git() -> None:
    for number, source in enumerate(
        (f"bruit @ file://{package('bruit-*.tar.gz')}#subdirectory=python", f"git+file://{ROOT}#subdirectory=python")
    ):
        venv = WORK / f"venv{number}"
        output(sys.executable, "-m", "venv", venv)
        environment = {**os.environ, **QUICK, "CARGO_TARGET_DIR": str(TARGET)}
        output(venv / "bin/pip", "install", source, env=environment)
        assert output(venv / "bin/python", "-c", PYTHON_PROGRAM, cwd=WORK) == "2"
        assert "members" in output(venv / "bin/bruit", "--help")


def online_cargo_adds_it_from_git_and_from_a_path() -> None:
    # Elsewhere, because cargo would add a crate below this folder to its workspace.
    with tempfile.TemporaryDirectory() as folder:
        environment = {**os.environ, **QUICK, "CARGO_TARGET_DIR": f"{folder}/target"}
        for number, source in enumerate((["--git", f"file://{ROOT}", "bruit"], ["--path", f"{ROOT}/rust"])):
            crate = pathlib.Path(folder, f"crate{number}")
            output("cargo", "new", "--quiet", "--name", "user", crate)
            output("cargo", "add", "--quiet", *source, cwd=crate)
            (crate / "src/main.rs").write_text(RUST_PROGRAM)
            assert output("cargo", "run", "--quiet", cwd=crate, env=environment) == "1"


def user_project(folder: pathlib.Path, lists: str) -> pathlib.Path:
    folder.mkdir(exist_ok=True)
    (folder / "user.c").write_text(C_PROGRAM)
    (folder / "CMakeLists.txt").write_text(lists)
    return folder


def with_tools() -> dict[str, str]:
    """The environment for a quick build, with conan and ninja from this virtual environment."""
    path = f"{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"
    return {**os.environ, **QUICK, "CARGO_TARGET_DIR": str(TARGET), "PATH": path}


def online_cmake_fetches_and_builds_the_sources() -> None:
    project = user_project(WORK / "a project", FETCHING_LISTS)
    build, environment = project / "build tree", with_tools()
    output("cmake", "-G", "Ninja", "-S", project, "-B", build, f"-DARCHIVE={package('bruit-*.tar.gz')}", env=environment)
    # As in a clone, where cargo has to create the file.
    sources = build / "_deps/bruit-src"
    (sources / "Cargo.lock").unlink()
    (build / "_deps/bruit-build/work/Cargo.lock").unlink()

    def timestamps(*paths: pathlib.Path) -> dict[pathlib.Path, int]:
        return {path: path.stat().st_mtime_ns for path in paths}

    programs, untouched = [build / "shared", build / "static"], timestamps(*sources.rglob("*"))
    output("cmake", "--build", build, env=environment)
    assert [output(program) for program in programs] == [VERSION, VERSION]
    assert timestamps(*sources.rglob("*")) == untouched
    has_the_abi_of_a_release(next(build.glob("_deps/bruit-build/work/stage/release/*/libbruit.so")))

    linked = timestamps(*programs)
    output("cmake", "--build", build, env=environment)
    assert timestamps(*programs) == linked
    (sources / "ffi/version.rs").touch()
    assert "Compiling bruit-c" in both_outputs("cmake", "--build", build, env=environment)
    assert all(now > linked[program] for program, now in timestamps(*programs).items())


def has_the_abi_of_a_release(library: pathlib.Path) -> None:
    dynamic = output("readelf", "--dynamic", library)
    assert "[libbruit.so.0]" in dynamic and "NODELETE" in dynamic, dynamic
    symbols = [line.split()[1:] for line in output("nm", "--dynamic", "--defined-only", library).splitlines()]
    exported = [name for kind, name in symbols if kind != "A"]
    assert exported and all(name.startswith("bruit_") and "@@BRUIT_" in name for name in exported), exported


def online_conan_creates_a_static_and_a_shared_package() -> None:
    home = WORK / "conan"
    environment = {**with_tools(), "CONAN_HOME": str(home)}
    output("conan", "profile", "detect", env=environment)
    create = ["conan", "create", ROOT, "--no-remote", f"--conf=tools.cmake.cmake_layout:test_folder={WORK}/conan-test"]
    for shared in (False, True):
        log = both_outputs(*create, f"--options=bruit/*:shared={shared}", env=environment)
        assert VERSION in log.splitlines(), log
    (static,), (shared_library,) = (home.glob(f"p/b/*/p/lib/libbruit.{suffix}") for suffix in ("a", "so"))
    has_the_abi_of_a_release(shared_library)
    for library in (static, shared_library):
        assert "Brian Smith" in (library.parents[1] / "licenses/LICENSE-THIRD-PARTY").read_text()


def online_the_prebuilt_library_runs_on_glibc_2_17() -> None:
    """The first run fetches that glibc from conda-forge."""
    machine, glibc = os.uname().machine, BASES / "glibc-2.17"
    if not glibc.exists():
        assert shutil.which("micromamba"), "micromamba is needed to install glibc 2.17 from conda-forge: put it on the PATH"
        sysroot = f"sysroot_linux-{machine.removeprefix('x86_')}=2.17"
        output("micromamba", "create", "--yes", "--prefix", glibc, "--channel", "conda-forge", sysroot, "libgcc")
    root = WORK / "glibc-2.17"
    shutil.copytree(glibc / f"{machine}-conda-linux-gnu/sysroot", root, symlinks=True)
    shutil.copy(glibc / "lib/libgcc_s.so.1", root / "lib64")
    system.make_devices(root)
    output("tar", "--extract", "--strip-components=1", "--file", package("libbruit-*.tar.gz"), "--directory", root / "usr")
    (root / "user.c").write_text(C_PROGRAM)
    cc = ["gcc", f"--sysroot={root}", f"-B{root}/usr/lib64", f"-L{root}/lib64", f"-L{root}/usr/lib64", root / "user.c"]
    libraries = {"shared": [f"{root}/usr/lib/libbruit.so"], "static": [f"{root}/usr/lib/libbruit.a", "-lpthread", "-ldl", "-lm"]}
    for name, words in libraries.items():
        output(*cc, *words, "-Wl,-rpath,/usr/lib", "-o", root / name)
        assert output("chroot", root, f"/{name}") == VERSION
    assert "version 2.17" in output("chroot", root, "/lib64/libc.so.6")


def online_the_wheel_for_musl_runs_without_glibc() -> None:
    """The first run fetches the sources of Python."""
    if not (BASES / "musl").exists():
        output("sh", ROOT / "packaging/trials/musl_python.sh", BASES / "musl")
    root, machine = WORK / "musl", os.uname().machine
    shutil.copytree(BASES / "musl", root, symlinks=True)
    (root / "lib").mkdir()
    shutil.copy(f"/lib/ld-musl-{machine}.so.1", root / "lib")
    system.make_devices(root)
    (site,) = root.glob("usr/lib/python3*/site-packages")
    # That Python has no zlib, so it cannot run pip.
    options = ["--no-index", "--no-deps", "--no-compile", f"--platform=musllinux_1_2_{machine}", f"--target={site}"]
    output(sys.executable, "-m", "pip", "install", *options, package("*musllinux*.whl"))
    python = ["chroot", root, "/usr/bin/python3"]
    assert output(*python, "-c", PYTHON_PROGRAM) == "2"
    assert "--expect-alive" in output(*python, f"/{site.relative_to(root)}/bin/bruit", "members", "--help")


## In a network of their own.


def the_archive_builds_where_only_a_compiler_is() -> None:
    debian = System("build", "source")
    sysroot = output("rustc", "--print", "sysroot")
    debian.mount(sysroot, "opt/rust")
    # The crates that this machine has already fetched.
    cargo = pathlib.Path(os.environ.get("CARGO_HOME", pathlib.Path.home() / ".cargo"))
    debian.mount(cargo / "registry", "root/.cargo/registry")
    (archive,) = debian.give(package("bruit-*.tar.gz"))
    debian.run(f"cd ~ && tar xzf {archive}")
    debian.run(f"make -C ~/bruit-{VERSION} install install-cli", CARGO_NET_OFFLINE="true", **QUICK)
    debian.run("ldconfig")
    (debian.path / "root/user.c").write_text(C_PROGRAM)
    debian.run("cc ~/user.c $(pkg-config --cflags --libs bruit) -o ~/user")
    assert debian.run("exec ~/user") == VERSION
    assert VERSION in debian.run("bruit", "--version")


def the_prebuilt_library_works_wherever_it_is_unpacked() -> None:
    debian = System("build", "prebuilt")
    (archive,) = debian.give(package("libbruit-*.tar.gz"))
    tree = "/opt/any where"
    debian.run(f"mkdir '{tree}' && tar xzf {archive} --strip-components=1 -C '{tree}'")
    has_the_abi_of_a_release(debian.path / tree[1:] / "lib/libbruit.so")
    user_project(debian.path / "root/finds", CMAKE_LISTS)
    user_project(debian.path / "root/fetches", FETCHING_LISTS)
    # The shell needs `eval` for the escaped space.
    for name, cc, options in (("shared", "cc", ""), ("static", "cc -static", "--static")):
        command = f'eval {cc} ~/finds/user.c "$(pkg-config {options} --cflags --libs bruit)" -o ~/{name}'
        debian.run(command, PKG_CONFIG_PATH=f"{tree}/lib/pkgconfig")
    debian.run(f"cmake -S ~/finds -B ~/found '-DCMAKE_PREFIX_PATH={tree}' && cmake --build ~/found")
    debian.run(f"cmake -S ~/fetches -B ~/fetched -DARCHIVE={archive} && cmake --build ~/fetched")
    for program in ("shared", "static", "found/user", "fetched/shared", "fetched/static"):
        assert debian.run(f"exec ~/{program}") == VERSION
    debian.run("cmake --install ~/fetched --prefix /opt/installed")
    debian.run(f"diff -r --exclude=CMakeLists.txt '{tree}' /opt/installed")


def the_packages_carry_the_licences() -> None:
    texts = {"static": package("*.LICENSES.txt").read_text()}
    assert "Rich Felker" in texts["static"]
    for wheel in {package("*manylinux*.whl"), *PACKAGES.glob("*.whl")}:
        with zipfile.ZipFile(wheel) as files:
            texts[wheel.name] = "".join(files.read(name).decode() for name in files.namelist() if "/licenses/" in name)
    texts["prebuilt"] = output("tar", "-xOf", package("libbruit-*.tar.gz"), "--wildcards", "*/LICENSE-*")
    for name in ("bruit", "libbruit0", "libbruit-dev"):
        output("dpkg-deb", "--extract", package(f"{name}_*.deb"), WORK / name)
        texts[name] = output("zcat", "--force", *(WORK / name / "usr/share/doc" / name).iterdir())
    for name, text in texts.items():
        for owner in ("The bruit authors", "Brian Smith", "The Rust Project Developers"):
            assert owner in text, f"{name} lacks the licence of {owner}"


def the_debian_packages_install_run_and_go() -> None:
    debian = System("base", "deb")
    packages = debian.give(package("bruit_*.deb"), package("libbruit0_*.deb"))
    debian.run("apt-get", "install", "--yes", *packages, DEBIAN_FRONTEND="noninteractive")
    assert "libbruit.so.0" in debian.run("ldconfig -p")
    configuration = debian.path / "etc/bruit/agent.conf"
    assert (configuration.stat().st_mode & 0o777) == 0o640
    with configuration.open("a") as file:
        file.write(f"bind = 127.0.0.1:18946\nkey = {key()}\n")
    (debian.path / "var/lib/bruit").mkdir()
    debian.run("chown bruit: /var/lib/bruit")
    agent = subprocess.Popen(
        ["chroot", "--userspec=bruit:bruit", debian.path, "/usr/bin/bruit", "agent", "--config", "/etc/bruit/agent.conf"]
    )
    try:
        debian.run("bruit members --config /etc/bruit/agent.conf --expect-alive 1 --wait 30s")
    finally:
        agent.terminate()
        assert agent.wait(30) == 0
    debian.run("apt-get", "purge", "--yes", "bruit", "libbruit0", DEBIAN_FRONTEND="noninteractive")
    left = [
        path
        for folder in ("usr", "etc", "lib", "var/lib")
        for path in (debian.path / folder).rglob("*bruit*")
        if "/dpkg/" not in str(path)
    ]
    assert not left, left


def the_agent_is_a_service_of_systemd() -> None:
    debian = System("service", "service")
    debian.run("apt-get", "install", "--yes", *debian.give(package("bruit_*.deb")), DEBIAN_FRONTEND="noninteractive")
    with (debian.path / "etc/bruit/agent.conf").open("a") as file:
        file.write(f"bind = 127.0.0.1:18946\nkey = {key()}\nname = a\nquorum = a\n")
    (debian.path / "trial.sh").write_text(SERVICE_TRIAL)
    for name, text in SERVICE_UNITS.items():
        unit = debian.path / "etc/systemd/system" / name
        unit.parent.mkdir(exist_ok=True)
        unit.write_text(text)
    # Without it, this would be the first boot, with questions at the console.
    (debian.path / "etc/machine-id").write_text(os.urandom(16).hex() + "\n")
    output("umount", debian.path / "proc")
    spaces = [f"--{name}" for name in ("mount", "pid", "fork", "uts", "ipc", "net", "cgroup", "kill-child")]
    log = debian.path / "trial.log"
    with control_group() as group:
        join = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(group)]
        booted = subprocess.Popen([*join, "unshare", *spaces, "sh", "-c", BOOT, "boot", debian.path], stdin=subprocess.DEVNULL)
        try:
            until(lambda: log.exists() and "all is well" in log.read_text(), 90)
        except AssertionError:
            raise AssertionError(log.read_text() if log.exists() else "systemd did not start the trial") from None
        finally:
            booted.kill()
            booted.wait()


@contextlib.contextmanager
def control_group() -> Iterator[pathlib.Path]:
    """A new control group below that of this process. systemd makes its groups in it, and all are removed afterwards."""
    top = output("findmnt", "--types", "cgroup2", "--first-only", "--noheadings", "--output", "TARGET")
    own = pathlib.Path("/proc/self/cgroup").read_text().split("0::")[1].strip()
    group = pathlib.Path(top + own, f"bruit-trial-{os.getpid()}")
    group.mkdir()
    try:
        yield group
    finally:
        until(lambda: "populated 0" in (group / "cgroup.events").read_text())
        for folder, _, _ in os.walk(group, topdown=False):
            os.rmdir(folder)


def programs_link_with_the_debian_packages() -> None:
    debian = System("build", "dev")
    packages = debian.give(package("libbruit0_*.deb"), package("libbruit-dev_*.deb"))
    debian.run("apt-get", "install", "--yes", *packages, DEBIAN_FRONTEND="noninteractive")
    folder = debian.path / "root"
    (folder / "user.c").write_text(C_PROGRAM)
    (folder / "CMakeLists.txt").write_text(CMAKE_LISTS)
    debian.run("cc ~/user.c $(pkg-config --cflags --libs bruit) -o ~/shared")
    debian.run("cc -static ~/user.c $(pkg-config --static --cflags --libs bruit) -o ~/static")
    debian.run("cmake -S ~ -B ~/made && cmake --build ~/made")
    for program in ("shared", "static", "made/user"):
        assert debian.run(f"exec ~/{program}") == VERSION


def the_wheel_installs_without_a_compiler() -> None:
    debian = System("base", "wheel")
    debian.give(package("*manylinux*.whl"), package("*musllinux*.whl"))
    debian.run("python3 -m venv /opt/venv && /opt/venv/bin/pip install --no-index --find-links /opt/given bruit")
    assert debian.run("/opt/venv/bin/python", "-c", PYTHON_PROGRAM) == "2"
    helps = [debian.run(f"/opt/venv/bin/{tool} members --help") for tool in ("bruit", "python -m bruit")]
    assert "--expect-alive" in helps[0] and helps[0] == helps[1]


def the_wheel_survives_exits_with_busy_threads() -> None:
    debian = System("base", "exits")
    wheel, busy_exit = debian.give(package("*manylinux*.whl"), ROOT / "python/tests/busy_exit.py")
    debian.run(f"python3 -m venv /opt/venv && /opt/venv/bin/pip install --no-index {wheel}")

    def outcome(program: list[str]) -> tuple[int, str, str]:
        command = ["chroot", str(debian.path), "/opt/venv/bin/python", *program]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=120)
        return done.returncode, done.stdout, done.stderr

    for name, program in (("calls", [busy_exit]), ("handlers", ["-c", EXIT_IN_HANDLERS])):
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            outcomes = collections.Counter(pool.map(outcome, [program] * EXITS))
        clean = outcomes.pop((0, "finalizing\n", ""), 0)
        print(f"threads in {name}: {clean} of {EXITS} exits were clean", flush=True)
        assert not outcomes, outcomes


class Network:
    """Three hosts, and a name server that knows them all as `bruit`."""

    def __init__(self) -> None:
        self.containers: list[Container] = []
        self.addresses = [f"10.89.0.{number}" for number in (2, 3, 4)]
        output("ip", "link", "add", "hosts", "type", "bridge")
        output("ip", "address", "add", "10.89.0.1/24", "dev", "hosts")
        output("ip", "link", "set", "hosts", "up")
        for number, address in enumerate(self.addresses):
            host = f"host{number}"
            output("ip", "netns", "add", host)
            output("ip", "link", "add", host, "type", "veth", "peer", "name", "eth0", "netns", host)
            output("ip", "link", "set", host, "master", "hosts", "up")
            for words in (
                f"address add {address}/24 dev eth0",
                "link set eth0 up",
                "link set lo up",
                "route add default via 10.89.0.1",
            ):
                output("ip", "-n", host, *words.split())
        names = [f"--host-record=bruit,{address}" for address in self.addresses]
        self.server = subprocess.Popen(
            [
                "dnsmasq",
                "--keep-in-foreground",
                "--conf-file=/dev/null",
                "--no-resolv",
                "--no-hosts",
                # Without it dnsmasq refuses the question for IPv6 addresses, and then musl takes no address at all.
                "--local=/bruit/",
                "--pid-file=",
                "--listen-address=10.89.0.1",
                "--bind-interfaces",
                *names,
            ]
        )

    def __enter__(self) -> Network:
        return self

    def __exit__(self, *_: object) -> None:
        for process in [self.server, *(container.process for container in self.containers if container.process)]:
            process.kill()
            process.wait()
        for number in range(len(self.addresses)):
            output("ip", "netns", "delete", f"host{number}")
        output("ip", "link", "delete", "hosts")


class Image:
    """What the last stage of the Dockerfile says about a container, and the tool in it."""

    def __init__(self, tool: pathlib.Path) -> None:
        self.tool = tool
        lines = (ROOT / "packaging/docker/Dockerfile").read_text().replace("\\\n", "").splitlines()
        stage = lines[max(at for at, line in enumerate(lines) if line.startswith("FROM ")) :]
        words = {line.split(" ", 1)[0]: line.split(" ", 1)[1] for line in stage if " " in line and not line.startswith("#")}
        self.user = words["USER"]
        self.entry = yaml.safe_load(words["ENTRYPOINT"])
        self.check = yaml.safe_load(words["HEALTHCHECK"].split("CMD ", 1)[1])


def image_of_the_dockerfile() -> Image:
    """Runs the command of the first stage, with the crates that this machine has already fetched."""
    lines = (ROOT / "packaging/docker/Dockerfile").read_text().splitlines()
    command, *_ = (line.removeprefix("RUN ") for line in lines if line.startswith("RUN "))
    environment = {**os.environ, **QUICK, "CARGO_TARGET_DIR": str(TARGET), "CARGO_NET_OFFLINE": "true"}
    output("sh", "-c", command, cwd=ROOT, env=environment)
    return Image(TARGET / "release/bruit")


class Container:
    """A process on one of the hosts, with a read-only folder that has busybox and the tool of an image."""

    def __init__(
        self, network: Network, image: Image, name: str, host: int, secret: str, environment: dict[str, str], config: str = ""
    ) -> None:
        self.image, self.host, self.environment = image, f"host{host}", environment
        self.process: subprocess.Popen[bytes] | None = None
        network.containers.append(self)
        self.path = WORK / name
        for folder in ("bin", "etc/bruit", "proc", "var/lib/bruit"):
            (self.path / folder).mkdir(parents=True)
        system.make_devices(self.path)
        shutil.copy(image.tool, self.path / "bin/bruit")
        shutil.copy(which("busybox"), self.path / "bin/sh")
        (self.path / "etc/resolv.conf").write_text("nameserver 10.89.0.1\n")
        file = self.path / environment["BRUIT_KEY_FILE"].lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(secret)
        if config:
            (self.path / environment["BRUIT_CONFIG"].lstrip("/")).write_text(config)
        (self.path / "etc/hosts").write_text("".join(f"{ip} bruit-{at}\n" for at, ip in enumerate(network.addresses)))
        output("mount", "--bind", self.path, self.path)
        output("mount", "-o", "remount,ro,bind", self.path)
        output("mount", "-t", "tmpfs", "volume", self.path / "var/lib/bruit")
        output("mount", "-t", "proc", "proc", self.path / "proc")

    def command(self, *words: str) -> list[str]:
        settings = [f"{key}={value}" for key, value in self.environment.items()]
        return [
            "ip",
            "netns",
            "exec",
            self.host,
            "env",
            "-i",
            "PATH=/bin",
            *settings,
            which("chroot"),
            f"--userspec={self.image.user}",
            "--groups=",
            str(self.path),
            *words,
        ]

    def start(self, arguments: list[str]) -> None:
        self.process = subprocess.Popen(self.command(*self.image.entry, *arguments))

    def is_healthy(self) -> bool:
        return succeeds(*self.command(*self.image.check))

    def sees(self, members: int) -> None:
        output(*self.command(*self.image.check, "--expect-alive", str(members), "--wait", "30s"))

    def stop(self) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(30) == 0


def use_shared_data(members: list[Container]) -> None:
    for member in members:
        output(*member.command("bruit", "health", "--wait", "1m"))
    output(*members[0].command("bruit", "lock", "nightly", "--timeout", "1m", "--", "bruit", "kv", "put", "config", "k", "v"))
    output(*members[1].command("bruit", "log", "append", "events", "hello"))
    until(lambda: succeeds(*members[2].command("bruit", "kv", "get", "config", "k")))
    until(lambda: "hello" in output(*members[2].command("bruit", "log", "list", "events")))


def the_static_tool_needs_no_library_and_resolves_names() -> None:
    image, secret = Image(package(f"bruit-{VERSION}-linux-{os.uname().machine}")), key()
    with Network() as network:
        members = [Container(network, image, f"static{host}", host, secret, {"BRUIT_KEY_FILE": "/key"}) for host in range(3)]
        for member in members:
            member.start(["agent", "--join", "bruit"])
        for member in members:
            member.sees(3)
        for member in members:
            member.stop()


def the_services_of_compose_find_each_other() -> None:
    text = (ROOT / "packaging/docker/compose.yaml").read_text()
    compose_spec.ComposeSpecification.model_validate(yaml.safe_load(text))  # type: ignore[attr-defined,unused-ignore]
    services = list(yaml.safe_load(text)["services"].values())
    service, config = services[0], (ROOT / "packaging/docker/agent.conf").read_text()
    assert all("./:/etc/bruit:ro" in own["volumes"] for own in services)
    assert service["environment"] == {"BRUIT_CONFIG": "/etc/bruit/agent.conf", "BRUIT_KEY_FILE": "/etc/bruit/bruit.key"}
    image, secret, replicas = image_of_the_dockerfile(), key(), range(len(services))
    with Network() as network:
        members = [Container(network, image, f"compose{host}", host, secret, service["environment"], config) for host in replicas]
        for member, own in zip(members, services):
            member.start(own["command"])
        use_shared_data(members)
        for member in members:
            member.sees(3)
            until(member.is_healthy)
        for member in members:
            member.stop()


def the_pods_of_kubernetes_find_each_other_and_come_back() -> None:
    text = (ROOT / "packaging/kubernetes/bruit.yaml").read_text()
    documents = {document["kind"]: document for document in yaml.safe_load_all(text)}
    for document in documents.values():
        kubernetes_validate.validate(document, "1.30", strict=True)
    pods = documents["StatefulSet"]["spec"]
    container = pods["template"]["spec"]["containers"][0]
    config = documents["ConfigMap"]["data"]["agent.conf"]
    assert pods["serviceName"] == documents["Service"]["metadata"]["name"] and f"seeds = {pods['serviceName']}\n" in config
    environment = {item["name"]: item["value"] for item in container["env"] if "value" in item}
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    probe = container["readinessProbe"]["httpGet"]
    image, secret = image_of_the_dockerfile(), key()

    def arguments(pod: int) -> list[str]:
        return [word.replace("$(POD_NAME)", f"bruit-{pod}") for word in container["args"]]

    with Network() as network:
        members = [Container(network, image, f"pod{at}", at, secret, environment, config) for at in range(pods["replicas"])]
        for pod, member in enumerate(members):
            member.start(arguments(pod))
        for pod, member in enumerate(members):
            address = f"http://{network.addresses[pod]}:{ports[probe['port']]}{probe['path']}"
            member.sees(3)
            until(functools.partial(succeeds, "busybox", "wget", "-q", "-O", "/dev/null", address))
        # A pod that was killed comes back with the same name, and is no fourth member.
        assert members[2].process
        members[2].process.kill()
        members[2].process.wait()
        members[2].start(arguments(2))
        members[2].sees(3)
        use_shared_data(members)
        lines = output(*members[0].command("bruit", "members")).splitlines()
        assert [line.split()[0] for line in lines] == ["bruit-0", "bruit-1", "bruit-2"], lines
        for member in members:
            member.stop()


def key() -> str:
    return base64.b64encode(os.urandom(32)).decode()


def enter(flags: int) -> None:
    if ctypes.CDLL(None, use_errno=True).unshare(flags) != 0:
        raise OSError(ctypes.get_errno(), "unshare")


def clean() -> None:
    """Removes the folders of earlier trials, and nothing that is mounted in them."""
    output("rm", "-rf", "--one-file-system", WORK)


def require_packages() -> None:
    """Ends the program if this machine lacks a package that the trials need, and says how to install all of them."""
    if not shutil.which("dpkg"):
        sys.exit("the trials need Debian or Ubuntu")
    missing = sorted(set(TOOLS).union(*SYSTEMS.values()) - set(system.installed()))
    if missing:
        sys.exit(f"missing: packages for the trials\n         apt-get install --no-install-recommends {' '.join(missing)}")


def main() -> None:
    if os.geteuid() != 0:
        sys.exit("only root can make the systems in which the packages are tried")
    require_packages()
    trials = {name: trial for name, trial in globals().items() if name.startswith(("online_", "the_", "programs_"))}
    if unknown := set(sys.argv[1:]) - set(trials):
        sys.exit(f"no such trial: {', '.join(sorted(unknown))}\nthe trials: {', '.join(trials)}")
    chosen = [name for name in trials if name in sys.argv[1:]] or list(trials)
    enter(0x00020000)  # CLONE_NEWNS: the mounts end with this process.
    output("mount", "--make-rprivate", "/")
    clean()
    WORK.mkdir(parents=True)
    failed, is_online = 0, True
    for name in chosen:
        if is_online and not name.startswith("online_"):
            enter(0x40000000)  # CLONE_NEWNET
            output("ip", "link", "set", "lo", "up")
            os.makedirs("/run/netns", exist_ok=True)
            output("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
            is_online = False
        begin = time.monotonic()
        try:
            trials[name]()
            word = "passed"
        except (AssertionError, subprocess.SubprocessError, OSError) as error:
            failed += 1
            word = f"failed: {error}"
        print(f"{name} {word} ({time.monotonic() - begin:.0f} s)", flush=True)
    print(f"{len(chosen) - failed} passed, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
