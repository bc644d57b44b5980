"""Runs every example in README.md, docs/ and a few more pages.

- ```c with a `main` is a program. It is compiled with build/debug, and must exit with 0. If it reads `argv`, it gets the
  address of a running node. Without `main` it is a part of a program: its declarations are compiled, and its statements
  run after a prelude that defines `config` and a running `node`.
- ```cpp is the same in C++17.
- ```python is a script, which may have `await` at its top level and may use `seed`, the address of a running node.
- ```lua is a program for LuaJIT.
- /usr/local/include, where `make install` puts the headers, is replaced by include/, and libbruit.so.0 is that of build/debug.
- ```rust is a doc test of the crate `bruit`, and `cargo test` runs it.
- ```text is no code, but output or a picture.
- `<!-- not run: reason -->` above a block skips it, and the reason is printed. Blocks in all other languages need this line.
- ```sh and ```console: the `make` targets in them must exist.

In addition, docs/design/dependencies.md must have every crate that a manifest names, and the files and headings that a page links to or
names must exist.

    docs.py [FILE...]      in the Python that has bruit installed; needs build/debug/libbruit.so
"""

import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import textwrap

ROOT = pathlib.Path(__file__).resolve().parent.parent
LIMIT = 60  # seconds for one example

SEED = """
import sys, bruit
with bruit.Node("docs-seed", bind="127.0.0.1:0") as node:
    print(node.address, flush=True)
    sys.stdin.read()
"""

PYTHON_RUNNER = """
import ast, asyncio, inspect, sys
path, seed = sys.argv[1:]
code = compile(open(path).read(), path, "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
names = {"__name__": "__main__", "seed": seed}
result = eval(code, names)
if inspect.isawaitable(result):
    asyncio.run(result)
"""

C_PRELUDE = """
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
"""

C_MAIN = """
int main(void)
{{
    bruit_config *config = NULL;
    bruit_node *node = NULL;
    int rc = 0;
    (void)rc;
    if (bruit_config_new(&config) < 0 || bruit_config_set(config, "bind", "127.0.0.1:0") < 0
        || bruit_node_new(config, &node) < 0 || bruit_node_start(node) < 0)
        return 1;
    {{
{body}
    }}
    return 0;
}}
"""


class Block:
    def __init__(self, path, line, language, text, reason):
        self.where = f"{path.relative_to(ROOT)}:{line}"
        self.path, self.language, self.text, self.reason = path, language, text, reason

    def is_doc_test(self):
        """`cargo test` runs the Rust examples of the pages that this file includes."""
        return f'/{self.path.relative_to(ROOT)}")]' in (ROOT / "rust" / "src" / "lib.rs").read_text(encoding="utf-8")


def blocks(path):
    """The fenced blocks of a Markdown file."""
    lines = path.read_text(encoding="utf-8").splitlines()
    reason, i = None, 0
    while i < len(lines):
        line = lines[i]
        if fence := re.match(r"^(\s*)```(\S*)", line):
            start, body, i = i, [], i + 1
            while i < len(lines) and lines[i].strip() != "```":
                body.append(lines[i][len(fence.group(1)):])
                i += 1
            yield Block(path, start + 1, fence.group(2), "\n".join(body) + "\n", reason)
            reason = None
        elif comment := re.match(r"^\s*<!-- not run: (.*?) -->", line):
            reason = comment.group(1)
        elif line.strip():
            reason = None
        i += 1


def run(command, **options):
    """Returns what went wrong, or None."""
    try:
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=LIMIT, **options)
    except subprocess.TimeoutExpired:
        return f"still running after {LIMIT} s"
    return None if done.returncode == 0 else f"exit code {done.returncode}\n{done.stdout}{done.stderr}".rstrip()


ENVIRONMENT = {**os.environ, "LD_LIBRARY_PATH": str(ROOT / "build" / "debug")}


def not_installed(text):
    return text.replace("/usr/local/include", str(ROOT / "include"))


class Examples:
    def __init__(self, folder, seed):
        self.folder, self.seed = folder, seed

    def compiled(self, block, variable, usual, suffix, flags):
        compiler = shlex.split(os.environ.get(variable) or usual)
        if not shutil.which(compiler[0]):
            raise Skip(f"no {compiler[0]}")
        text = block.text
        whole = re.search(r"\bmain\s*\(", text)
        if not whole:
            include = "#include <bruit.h>\n" if suffix == ".c" else "#include <bruit.hpp>\n"
            if re.match(r"\s*(static |typedef |void |struct |#)", text) or suffix != ".c":
                text = C_PRELUDE + include + text + "\nint main(void) { return 0; }\n"
                flags = [*flags, "-Wno-unused-function"]
            else:
                text = C_PRELUDE + include + C_MAIN.format(body=textwrap.indent(text, "        "))
        source, program = self.folder / f"example{suffix}", self.folder / "example"
        source.write_text(text)
        problem = run([*compiler, *flags, "-Wall", "-Wextra", "-Werror", f"-I{ROOT}/include", "-o", str(program), str(source),
                       f"-L{ROOT}/build/debug", "-lbruit", f"-Wl,-rpath,{ROOT}/build/debug", "-lpthread"])
        if problem:
            return problem
        arguments = [self.seed] if whole and "argv" in text else []
        return run([str(program), *arguments], cwd=self.folder, stdin=subprocess.DEVNULL)

    def c(self, block):
        return self.compiled(block, "CC", "cc", ".c", ["-std=c99", "-D_POSIX_C_SOURCE=200809L"])

    def cpp(self, block):
        return self.compiled(block, "CXX", "c++", ".cpp", ["-std=c++17"])

    def python(self, block):
        source = self.folder / "example.py"
        source.write_text(not_installed(block.text))
        return run([sys.executable, "-W", "error", "-c", PYTHON_RUNNER, str(source), self.seed], cwd=self.folder,
                   stdin=subprocess.DEVNULL, env=ENVIRONMENT)

    def lua(self, block):
        if not shutil.which("luajit"):
            raise Skip("no luajit")
        source = self.folder / "example.lua"
        source.write_text(not_installed(block.text))
        return run(["luajit", str(source)], cwd=self.folder, stdin=subprocess.DEVNULL, env=ENVIRONMENT)

    def sh(self, block):
        for target in re.findall(r"^\s*\$?\s*(?:sudo )?make ([a-z-]+)", block.text, re.MULTILINE):
            if problem := run(["make", "--dry-run", target], cwd=ROOT):
                return f"make {target}: {problem}"
        return None


class Skip(Exception):
    pass


def check(block, examples):
    """(the result in one word, what went wrong)"""
    if block.language in ("sh", "console") and (problem := examples.sh(block)):
        return "failed", problem
    if block.reason:
        return "skipped", block.reason
    if block.language == "rust" and not block.is_doc_test():
        return "failed", "rust/src/lib.rs does not include this page, so no test runs it"
    if block.language in ("rust", "text"):
        return None, None
    if block.language not in ("c", "cpp", "python", "lua"):
        return "failed", "no test runs this block: write <!-- not run: reason --> above it"
    try:
        problem = getattr(examples, block.language)(block)
    except Skip as skip:
        return "skipped", str(skip)
    return ("failed", problem) if problem else ("passed", None)


def dependencies_named():
    """Crates in the manifests that are missing in docs/design/dependencies.md."""
    text = (ROOT / "docs" / "design" / "dependencies.md").read_text(encoding="utf-8")
    missing = []
    for manifest in (ROOT / folder / "Cargo.toml" for folder in (".", "core", "cli", "python")):
        section = ""
        for line in manifest.read_text(encoding="utf-8").splitlines():
            if line.startswith("["):
                section = line
            elif "dependencies]" in section and (name := re.match(r"([A-Za-z0-9_-]+)\s*=", line)):
                if not name[1].startswith("bruit-") and not re.search(rf"\b{name[1]}\b", text):
                    missing.append(f"{name[1]} ({manifest.relative_to(ROOT)})")
    return "not in docs/design/dependencies.md: " + ", ".join(missing) if missing else None


def anchors(path):
    """The anchors of a page: its headings, as GitHub writes them."""
    headings = re.findall(r"^#+ (.*)$", re.sub(r"```.*?```", "", path.read_text(encoding="utf-8"), flags=re.DOTALL), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links_lead_somewhere(path):
    text = path.read_text(encoding="utf-8")
    broken = []
    for link, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", text):
        page = path.parent / link if link else path
        if not page.exists() or (anchor and page.suffix == ".md" and anchor not in anchors(page)):
            broken.append(f"{link}#{anchor}" if anchor else link)
    return f"no such file or heading: {', '.join(broken)}" if broken else None


def files_named(path):
    """Files that a page names in its text, such as `core/src/lib.rs`, must exist."""
    named = re.findall(r"`((?:bench|core|demo|examples|ffi|include|python|tests)/[\w./-]+)`", path.read_text(encoding="utf-8"))
    missing = [name for name in named if not (ROOT / name).exists()]
    return f"no such file: {', '.join(missing)}" if missing else None


def main():
    files = [pathlib.Path(name).resolve() for name in sys.argv[1:]]
    names = ("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "examples/README.md", "python/README.md")
    top = [ROOT / name for name in names]
    files = files or [*top, *sorted((ROOT / "docs").rglob("*.md"))]
    counts = {"passed": 0, "failed": 0, "skipped": 0}
    companion = subprocess.Popen([sys.executable, "-c", SEED], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    try:
        seed = companion.stdout.readline().strip()
        with tempfile.TemporaryDirectory() as folder:
            examples = Examples(pathlib.Path(folder), seed)
            facts = [("every dependency is documented", dependencies_named())]
            for path in filter(pathlib.Path.exists, files):
                facts.append((f"links of {path.relative_to(ROOT)}", links_lead_somewhere(path)))
                facts.append((f"files named in {path.relative_to(ROOT)}", files_named(path)))
            for what, problem in facts:
                counts["failed" if problem else "passed"] += 1
                print(f"{what} {'failed' if problem else 'passed'}", flush=True)
                if problem:
                    print(textwrap.indent(problem, "    "), flush=True)
            for path in filter(pathlib.Path.exists, files):
                for block in blocks(path):
                    word, text = check(block, examples)
                    if word:
                        counts[word] += 1
                        print(f"{block.where} {block.language} {word}", flush=True)
                    if text:
                        print(textwrap.indent(text, "    "), flush=True)
    finally:
        companion.stdin.close()
        companion.wait()
    print(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
    sys.exit(counts["failed"] > 0)


if __name__ == "__main__":
    main()
