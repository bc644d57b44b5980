"""Every API name in a page's prose must exist. Code blocks need no such check, because they run.

Python names are resolved in the installed package, and C and C++ names in the headers. A Rust path must start at an export of the
crate `bruit`. Its later segments are looked up by type and item name, whatever the layout of the internal crates.
"""

from __future__ import annotations

import collections
import functools
import importlib
import inspect
import pathlib
import re
import threading

import bruit
import bruit.aio

from .pages import DOCS, ROOT, fail_if_any, prose, read, source_files

# The first segments of paths that belong to other projects.
FOREIGN = {"std", "tokio", "tokio_util", "smol", "futures", "futures_io", "serde", "serde_json", "rustls", "libc"}
FOREIGN |= {"Arc", "AsyncReadExt", "Box", "ErrorKind", "Option", "SystemTime", "Vec"}
# The log target of `log_stats` in Rust and Python, and the inline namespace that a macro of bruit.hpp builds.
NOT_DECLARED = re.compile(r"bruit(::|\.)stats$|bruit::v\d+_\d+_\d+\b")
# `bruit.h` and `node.py` are files, not attributes.
FILE_SUFFIXES = {"h", "hpp", "cdef", "pc", "map", "key", "yaml", "service", "conf", "c", "py", "rs", "sock"}

# `functools.cache` does not lock, so without this every thread would index the source itself.
INDEXING = threading.Lock()


def check_names(page: pathlib.Path) -> None:
    text = prose(page)
    code = "\n".join(re.findall(r"`([^`]+)`", text))
    paths = re.findall(r"(?<![\w:])[A-Za-z_]\w*(?:::[A-Za-z_]\w*)+(?![\w:])", code)
    dotted = re.findall(r"(?<![\w./-])(?:bruit|node|[A-Z][a-z]\w*)(?:\.[A-Za-z_]\w*)+", code)
    prefixed = re.findall(r"\b(?:bruit|BRUIT)_\w+(?!\w|::)", text)
    with INDEXING:
        unknown = [path for path in paths if not is_rust_path(path.split("::")) and not is_cpp_path(path.split("::"))]
        unknown += [name for name in dotted if not is_dotted_name(name.split("."))]
        unknown += [name for name in prefixed if not is_prefixed_name(name)]
    fail_if_any("not in the public API", [name for name in unknown if not NOT_DECLARED.match(name)])


def check_error_codes() -> None:
    """The table in errors.md has every code of bruit.h, with its value and its Python exception."""
    page = read(DOCS / "reference" / "errors.md")
    codes = dict(re.findall(r"^#define BRUIT_(E_\w+) \((-\d+)\)", read(ROOT / "include" / "bruit.h"), re.MULTILINE))
    rows = [f"`BRUIT_E_APPLICATION` ({codes.pop('E_APPLICATION')})"]
    exceptions = bruit.BruitError.codes()
    rows += [f"| {name} | {code} | `{exceptions.get(int(code), bruit.BruitError).__name__}` |" for name, code in codes.items()]
    fail_if_any("not in docs/reference/errors.md", [row for row in rows if row not in page])


def is_rust_path(path: list[str]) -> bool:
    if path[0] in FOREIGN:
        return True
    exports = rust_exports()
    first, *rest = path[1:] if path[0] == "bruit" else path
    # Prose omits the module of a type, as in `Endpoint::new`.
    is_abbreviated = path[0] != "bruit" and first[0].isupper()
    if first not in exports[""] and not (is_abbreviated and first in rust_public_items()):
        return False
    for parent, name in zip([first, *rest], rest):
        if name not in (rust_members(parent) if parent[0].isupper() else exports.get(parent, rust_public_items())):
            return False
    return True


@functools.cache
def rust_exports() -> dict[str, set[str]]:
    """The names that rust/src/lib.rs exports, by inline module. The crate's root is ""."""

    def used(code: str) -> set[str]:
        statements = " ".join(re.findall(r"pub use ([^;]+;)", code))
        names = re.findall(r"(\w+)(?=\s*[,;}]|::\{self\b)", statements)
        return {*names, *re.findall(r"pub (?:mod|fn|struct|enum|trait|type|const) (\w+)", code)}

    code = without_comments(read(ROOT / "rust" / "src" / "lib.rs"))
    inline_module = re.compile(r"^pub mod (\w+) \{(.*?)^\}", re.DOTALL | re.MULTILINE)
    modules = {name: used(body) for name, body in inline_module.findall(code) if "::*;" not in body}
    return {"": used(inline_module.sub(r"pub mod \1;", code)), **modules}


@functools.cache
def rust_public_items() -> set[str]:
    return set(re.findall(r"\bpub (?:(?:const|async|unsafe) )*(?:mod|fn|struct|enum|trait|type|const) (\w+)", rust_source()))


@functools.cache
def rust_members(type_name: str) -> set[str]:
    """The methods, constants, fields and variants of a type."""
    members = rust_members_by_type()
    names = [type_name, *re.findall(rf"\b(\w+) as {type_name}[,;}}]", rust_source())]
    found = {member for name in names for member in members[name]}
    # Macros declare the error codes, the option setters and more. Their arguments cannot be attributed to a type.
    is_from_macro = "$" in found or not re.search(rf"\b(?:struct|enum|trait) (?:{'|'.join(names)})\b", rust_source())
    return found | {"default", "clone"} | (members["!"] if is_from_macro else set())


@functools.cache
def rust_members_by_type() -> dict[str, set[str]]:
    members: dict[str, set[str]] = collections.defaultdict(set)
    item = r"^( *)(?:pub (?:struct|enum|trait)|impl(?:<.*?>)?(?: .*? for)?) (\w+)[^;\n]*\{\n(?s:(.*?))^\1\}"
    for _, name, body in re.findall(item, rust_source(), re.MULTILINE):
        members[name].update(re.findall(r"\b(?:fn|const|pub) (?=(\w+))", body), re.findall(r"^ *([A-Z]\w*)", body, re.MULTILINE))
        members[name].update(re.findall(r"\$", body))
    for arguments in re.findall(r"^\w+! [{(]\n(.*?)^[})]", rust_source(), re.DOTALL | re.MULTILINE):
        members["!"].update(re.findall(r"\w+", re.sub(r'"[^"]*"', "", arguments)))
    return members


@functools.cache
def rust_source() -> str:
    crates = (ROOT / "core", ROOT / "rust")
    files = [path for path in source_files() if path.suffix == ".rs" and any(map(path.is_relative_to, crates))]
    return "\n".join(without_comments(read(path)) for path in files if "src" in path.relative_to(ROOT).parts)


def is_cpp_path(path: list[str]) -> bool:
    """Every segment is declared in bruit.hpp, and the first one is a namespace or a class."""
    header = without_comments(read(ROOT / "include" / "bruit.hpp"))
    scopes = re.findall(r"\b(?:namespace|class|struct) (\w+)", header)
    return path[0] in scopes and all(name in scopes or re.search(rf"\b{name} ?[(=;{{,]", header) for name in path[1:])


def is_dotted_name(path: list[str]) -> bool:
    """Resolves `bruit.aio.Node`, `node.lock` and `Map.put`. Names that start with an unknown class are another project's."""
    first, *rest = path
    if rest[-1] in FILE_SUFFIXES:
        return True
    if first == "node":
        in_python = any(has_attributes(cls, rest[:1]) for cls in python_classes()["Node"])
        return in_python or rest[0] in rust_members("Node") or is_cpp_path(["node", rest[0]])
    owners = [bruit] if first == "bruit" else python_classes().get(first, [])
    return not owners or any(has_attributes(owner, rest) for owner in owners)


def has_attributes(owner: object, path: list[str]) -> bool:
    for name in path:
        if inspect.ismodule(owner) and not hasattr(owner, name):
            try:
                importlib.import_module(f"{owner.__name__}.{name}")
            except ImportError:
                return False
        if not hasattr(owner, name):
            # Fields of data classes exist only on instances.
            return any(name in vars(cls).get("__annotations__", {}) for cls in getattr(owner, "__mro__", ()))
        owner = getattr(owner, name)
    return True


@functools.cache
def python_classes() -> dict[str, list[object]]:
    classes: dict[str, list[object]] = {}
    for module in ("bruit", "bruit.aio", "bruit.jobs", "bruit.projections", "bruit.sim", "bruit.typed"):
        for name, cls in inspect.getmembers(importlib.import_module(module), inspect.isclass):
            if cls.__module__.startswith(("bruit", "builtins")):
                classes.setdefault(name, []).append(cls)
    return classes


def is_prefixed_name(name: str) -> bool:
    """A trailing underscore is what remains of a family, such as `bruit_data_*`."""
    known = prefixed_names()
    return any(one.startswith(name) for one in known) if name.endswith("_") else name in known


@functools.cache
def prefixed_names() -> set[str]:
    """The C API, and what shares its prefix: metrics, environment variables, symbol versions and the pytest fixture."""
    with bruit.Node("a", bind="127.0.0.1:0", quorum="a") as node:
        with node.log("jobs").consume("workers"):
            texts = [node.metrics()]
    # This node has no certificates.
    texts += re.findall(r'"bruit_certificate\w+"', read(ROOT / "core" / "src" / "admin" / "metrics.rs"))
    texts += [without_comments(read(ROOT / name)) for name in ("include/bruit.h", "include/bruit.hpp", "ffi/bruit.map")]
    texts += [read(ROOT / name) for name in ("CMakeLists.txt", "packaging/prebuilt.cmake")]
    texts += re.findall(r"def \w+", read(ROOT / "python" / "src" / "bruit" / "pytest_plugin.py"))
    for path in source_files():
        if path.suffix in (".rs", ".py", ".c", ".sh") and path.parent != ROOT / "tests" / "manual":
            texts += re.findall(r'["$]\{?BRUIT_\w+', read(path))
    return set(re.findall(r"\b(?:bruit|BRUIT)_\w+", "\n".join(texts)))


def without_comments(code: str) -> str:
    return re.sub(r"^ *(?://.*|/\*(?s:.*?)\*/)$", "", code, flags=re.MULTILINE)
