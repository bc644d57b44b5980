"""Runs the C tests with a sanitizer in the tests and in the library: `make sanitizers`.

`make test` instruments only the C side, because each sanitizer needs a build of its own. This needs clang, and for threads the
sources of Rust's library (`rustup component add rust-src`): the sanitizer has to see inside its locks.

    sanitizers.py address|thread [TEST…]
"""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
WORK = ROOT / "build/sanitizers"
RUNTIMES = {"address": "asan", "thread": "tsan"}

# These limit memory, want a core dump, or fork while another thread may hold a lock of the sanitizer.
NEVER = {"rounds", "core_dumps", "forked_child", "forked_data", "forked_holder", "pid_namespaces"}
# These count threads, and the sanitizer has one of its own. The last one also closes descriptors that are in use.
LEFT_OUT = {"address": NEVER, "thread": NEVER | {"manners", "shared_runtime", "closed_descriptors"}}


def rustc(what: str) -> str:
    return subprocess.check_output(["rustc", "--print", what], text=True).strip()


def build(sanitizer: str) -> Path:
    host, suite = rustc("host-tuple"), WORK / f"suite-{sanitizer}"
    # Stable Rust has the sanitizers, and keeps their flags behind RUSTC_BOOTSTRAP.
    settings = {"RUSTC_BOOTSTRAP": "1", "RUSTFLAGS": f"-Zsanitizer={sanitizer}"}
    cargo = ["cargo", "rustc", "--quiet", "--package", "bruit-c", "--lib", "--crate-type", "staticlib", "--profile", "plain"]
    cargo += ["--target", host, *(["-Zbuild-std"] if sanitizer == "thread" else [])]
    subprocess.run(cargo, cwd=ROOT, env={**os.environ, **settings}, check=True)
    # Rust's runtime, because that of clang may be too old for the library.
    (runtime,) = Path(rustc("target-libdir")).glob(f"librustc-*_rt.{RUNTIMES[sanitizer]}.a")
    sources = [str(file) for file in (ROOT / "tests/c").glob("*.c") if file.stem not in ("abi_layout", "unload")]
    clang = ["clang", "-g", "-D_GNU_SOURCE", "-Iinclude", f"-fsanitize={sanitizer}", "-fno-sanitize-link-runtime", "-rdynamic"]
    libraries = [f"-Wl,--whole-archive,{runtime},--no-whole-archive", f"target/{host}/plain/libbruit.a", "-lm"]
    WORK.mkdir(parents=True, exist_ok=True)
    subprocess.run([*clang, *sources, *libraries, "-o", suite], cwd=ROOT, check=True)
    return suite


def passes(suite: Path, test: str) -> bool:
    done = subprocess.run([suite, test, "--few"], capture_output=True, text=True, errors="replace")
    if done.returncode != 0 or done.stderr:
        print(f"{test} has failed with exit code {done.returncode}:\n{done.stderr}", flush=True)
        return False
    return True


def main(words: list[str]) -> int:
    if not words or words[0] not in RUNTIMES:
        sys.exit(__doc__)
    sanitizer, *tests = words
    suite = build(sanitizer)
    tests = tests or sorted(set(subprocess.check_output([suite, "--list"], text=True).split()) - LEFT_OUT[sanitizer])
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        passed = list(pool.map(lambda test: passes(suite, test), tests))
    print(f"{sanitizer}: {sum(passed)} passed, {passed.count(False)} failed")
    return not all(passed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
