"""The Python reference as Markdown. It inspects the installed package, because the native module has no Python source."""

from __future__ import annotations

import ast
import importlib
import inspect
import re
import textwrap

import bruit
from c_reference import escaped, slug

# The pages, and the modules of their classes or the names of compiled ones. The longest match counts.
PAGES = {
    "Nodes": ["_node", "_workers", "_metadata", "_insight", "_keys", "_identity", "_same_machine", "_callbacks", "Runtime"],
    "Members and groups": ["Member", "_groups", "Ring", "_states"],
    "Messages and streams": ["_message", "_iterators", "_bytestream", "Message"],
    "Shared collections": ["_collections", "_mapof", "_text", "Rate"],
    "Caches": ["_cache"],
    "Event logs": ["_eventlog", "_logstore", "_exchange", "HybridClock", "VectorClock"],
    "Locks, elections and agreed keys": ["_agreement", "_transactions", "_claims", "_locks", "_elections"],
    "Events": ["events"],
    "Errors": ["errors"],
    "Options and values": [""],
}
MODULES = ["aio", "fastapi", "jobs", "testing", "typed", "projections", "sim"]


def pages() -> dict[str, str]:
    """{file name: text}"""
    texts = {title: [f"# {title}\n"] for title in PAGES}
    # `Node` first.
    for name in sorted(bruit.__all__, key=lambda name: (name != "Node", name.lower())):
        thing = getattr(bruit, name)
        if inspect.isclass(thing) or inspect.isroutine(thing):
            module = thing.__module__.removeprefix("bruit").removeprefix(".")
            place = name if module in ("", "_native", "builtins") else module
            texts[page_of(place)].append(entry(f"bruit.{name}", thing))
    for name in MODULES:
        submodule = importlib.import_module(f"bruit.{name}")
        things = [(one, getattr(submodule, one)) for one in getattr(submodule, "__all__", [])]
        described = [
            entry(f"bruit.{name}.{one}", thing) for one, thing in things if inspect.isclass(thing) or inspect.isroutine(thing)
        ]
        texts[f"bruit.{name}"] = [f"# bruit.{name}\n", markdown(submodule.__doc__), *described]
    listed = "".join(f"- [{title}]({slug(title)}.md)\n" for title in texts)
    index = f"# Python\n\n{markdown(bruit.__doc__)}\n{listed}"
    return {"index.md": index, **{f"{slug(title)}.md": "\n".join(parts) for title, parts in texts.items()}}


def page_of(place: str) -> str:
    return max((len(prefix), page) for page, prefixes in PAGES.items() for prefix in prefixes if place.startswith(prefix))[1]


def entry(name: str, thing: object) -> str:
    """A class with its members, or a function."""
    parts = [f"## {name}\n", signature(name, thing), markdown(inspect.getdoc(thing))]
    if inspect.isclass(thing) and not issubclass(thing, BaseException):
        parts += [f"- `{field}`: {text}" for field, text in fields(thing).items()] + [""]
        for member, raw in sorted(members(thing).items()):
            parts += [
                f"### {member} {{ #{name}.{member} }}\n",
                signature(member, getattr(thing, member)),
                markdown(inspect.getdoc(raw)),
            ]
    return "\n".join(parts)


def members(cls: type) -> dict[str, object]:
    """The documented public members, also those of the package's private classes that it inherits from."""
    found: dict[str, object] = {}
    for base in reversed(cls.__mro__):
        if base.__module__.startswith(("bruit", "builtins")) and base is not object:
            found |= {name: raw for name, raw in vars(base).items() if not name.startswith("_")}
    is_member = (property, staticmethod, classmethod)
    return {
        name: raw
        for name, raw in found.items()
        if inspect.getdoc(raw) and (isinstance(raw, is_member) or inspect.isroutine(raw) or inspect.isgetsetdescriptor(raw))
    }


def fields(cls: type) -> dict[str, str]:
    """The fields of a data class: each has its text below it in the source."""
    if not hasattr(cls, "__dataclass_fields__"):
        return {}
    body = ast.parse(textwrap.dedent(inspect.getsource(cls))).body[0].body  # type: ignore[attr-defined]
    return {
        ast.unparse(field.target): " ".join(str(text.value.value).split())
        for field, text in zip(body, body[1:])
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr) and isinstance(text.value, ast.Constant)
    }


def signature(name: str, thing: object) -> str:
    try:
        of = inspect.signature(thing)  # type: ignore[arg-type]
    except (TypeError, ValueError):
        return ""
    if inspect.isclass(thing):
        of = of.replace(return_annotation=inspect.Signature.empty)
    arguments = [str(one) for key, one in of.parameters.items() if key != "self"]
    kinds = [one.kind for key, one in of.parameters.items() if key != "self"]
    if inspect.Parameter.KEYWORD_ONLY in kinds and inspect.Parameter.VAR_POSITIONAL not in kinds:
        arguments.insert(kinds.index(inspect.Parameter.KEYWORD_ONLY), "*")
    result = "" if of.return_annotation is inspect.Signature.empty else f" -> {of.return_annotation}"
    text = f"{name.rpartition('.')[2]}({', '.join(arguments)}){result}"
    if len(text) > 100:
        text = f"{name.rpartition('.')[2]}(\n" + "".join(f"    {one},\n" for one in arguments) + f"){result}"
    # Annotations are texts.
    text = re.sub(r"(: |-> )'([^']*)'", r"\1\2", text)
    text = re.sub(r"\b(?:typing|collections\.abc|bruit\._\w+)\.", "", text)
    return f"```python\n{text}\n```\n"


def markdown(doc: str | None) -> str:
    """A docstring. Its lines "timeout: None waits for ever" are about arguments, and become a list."""
    text = escaped(re.sub(r"``(.+?)``", r"`\1`", inspect.cleandoc(doc or "")))
    lines: list[str] = []
    in_list = False
    for line in text.split("\n"):
        if argument := re.match(r"(\*{0,2}[a-z_]+(?:, [a-z_]+)*): (.*)", line):
            lines += [*([] if in_list else [""]), f"- `{argument[1]}`: {argument[2]}"]
            in_list = True
        else:
            # The lines that go on are indented, and are no code.
            in_list = in_list and line.startswith("    ")
            lines.append(line[2:] if in_list else line)
    return "\n".join(lines) + "\n"
