"""Measures the optimised C library, and fails if a size has grown by more than 3 % over the one in the manual.

    make test-size                   compares
    BRUIT_UPDATE=1 make test-size    records the new sizes

The argument is the directory of `make release`. Sizes from another compiler or target are printed, but not compared.
"""

from __future__ import annotations

import os
import pathlib
import re
import shlex
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
PAGE = ROOT / "docs/operations/install.md"
TABLE = re.compile(r"(?<=<!-- sizes -->\n).*?(?=<!-- end -->)", re.DOTALL)
GROWTH_MAX = 1.03


def stripped(file: pathlib.Path, scratch: pathlib.Path) -> int:
    subprocess.check_call(["strip", "-o", scratch / "stripped", file])
    return (scratch / "stripped").stat().st_size


def linked(example: str, release: pathlib.Path, scratch: pathlib.Path) -> int:
    native = (release / "native-static-libs").read_text().split()
    subprocess.check_call([*shlex.split(os.environ.get("CC") or "cc"), "-O2", f"-I{ROOT}/include", ROOT / "examples/c" / example,
                           release / "libbruit.a", "-Wl,--gc-sections", *native, "-o", scratch / "program"])
    return stripped(scratch / "program", scratch)


def measure(release: pathlib.Path) -> dict[str, int]:
    with tempfile.TemporaryDirectory() as folder:
        scratch = pathlib.Path(folder)
        return {
            "`libbruit.so`": stripped(max(release.glob("libbruit.so.*.*")), scratch),
            "`hello.c`, a full member, with `libbruit.a`": linked("hello.c", release, scratch),
            "`minimal.c`, a minimal member, with `libbruit.a`": linked("minimal.c", release, scratch),
        }


def toolchain() -> str:
    lines = subprocess.check_output([os.environ.get("RUSTC") or "rustc", "-vV"], text=True).splitlines()
    fields = dict(line.split(": ", 1) for line in lines[1:])
    return f"Built with rustc {fields['release']} for {fields['host']}."


def main() -> int:
    sizes, made, page = measure(pathlib.Path(sys.argv[1])), toolchain(), PAGE.read_text()
    rows = "".join(f"| {name} | {size:,} |\n" for name, size in sizes.items())
    table = f"{made}\n\n| stripped file | bytes |\n|---|---:|\n{rows}"
    print(table)
    if os.environ.get("BRUIT_UPDATE") == "1":
        PAGE.write_text(TABLE.sub(lambda _: table, page))
        return 0
    recorded = TABLE.findall(page)[0]
    if not recorded.startswith(made):
        print(f"skipped: sizes: {PAGE.name} has those of another toolchain")
        return 0
    limits = {name: int(size.replace(",", "")) for name, size in re.findall(r"^\| (.+) \| ([\d,]+) \|$", recorded, re.MULTILINE)}
    grown = [name for name, size in sizes.items() if size > limits[name] * GROWTH_MAX]
    for name in grown:
        print(f"{name} has grown by {sizes[name] / limits[name] - 1:.1%}: shrink it, or run `BRUIT_UPDATE=1 make test-size`")
    return 1 if grown else 0


if __name__ == "__main__":
    sys.exit(main())
