"""The references for C and C++, as Markdown, from the comments in the headers."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator

# The pages for C, and what the names on them begin with. The longest match counts.
C_PAGES = {
    "Nodes and events": ["bruit_"],
    "Configuration": ["bruit_config", "bruit_option", "bruit_runtime", "bruit_log_fn", "bruit_free_fn", "bruit_kv"],
    "Keys and identity": ["bruit_keys", "bruit_member_keys", "bruit_identity"],
    "Shared data, logs and locks": [
        "bruit_data",
        "bruit_entr",
        "bruit_text",
        "bruit_edit",
        "bruit_write",
        "bruit_store",
        "bruit_clock",
        "bruit_exchange",
        "bruit_activity",
        "bruit_candidacy",
        "bruit_may_lead",
    ],
    "Members, groups and rings": [
        "bruit_member",
        "bruit_group",
        "bruit_ring",
        "bruit_meta",
        "bruit_joiner",
        "bruit_join_fn",
        "bruit_about",
    ],
    "Messages and streams": [
        "bruit_message",
        "bruit_stream",
        "bruit_out",
        "bruit_reply",
        "bruit_query",
        "bruit_answer",
        "bruit_validate",
        "bruit_node_send",
        "bruit_node_broadcast",
        "bruit_node_request",
        "bruit_node_query",
        "bruit_node_recv",
        "bruit_node_on_message",
        "bruit_node_on_validate",
        "bruit_node_on_stream",
        "bruit_node_open_stream",
        "bruit_node_stream",
    ],
}


def slug(title: str) -> str:
    return re.sub(r"[^a-z]+", "-", title.lower()).strip("-")


def page_of(name: str, pages: dict[str, list[str]]) -> str:
    matches = ((len(one), page) for page, beginnings in pages.items() for one in beginnings if name.startswith(one))
    return max(matches)[1]


def c_pages(header: str) -> dict[str, str]:
    """{file name: text}. Each comment of the header belongs to the declaration below it."""
    items, constants = {}, {}
    for comment, code in c_declarations(header[header.index("#include") :]):
        if code.startswith("#define"):
            constants[code.split()[1]] = f"{comment}\n{code}"
        elif not code.startswith("#"):
            # A struct and a handle have their names at the end, a function type and a function before their arguments.
            name = re.search(r"(\w+);$" if "{" in code or "(" not in code else r"\b(bruit_\w+)\)?\(", code)
            assert name, code
            items[name[1]] = f"```c\n{code}\n```\n\n{c_text(comment)}"
    where = {name: f"{slug(page_of(name, C_PAGES))}.md#{name}" for name in items}
    pages = {title: [f"# {title}\n"] for title in C_PAGES}
    for name, text in items.items():
        pages[page_of(name, C_PAGES)].append(f"## {name}\n\n{linked(text, where)}")
    found = {f"{slug(title)}.md": "\n".join(parts) for title, parts in pages.items()}
    # BRUIT_E_INVALID and its like are under one heading.
    groups: dict[str, list[str]] = {}
    for name, text in constants.items():
        groups.setdefault("_".join(name.split("_")[:2]), []).append(text)
    found["constants.md"] = "# Constants\n\n" + "".join(
        f"## {group}\n\n```c\n{chr(10).join(texts)}\n```\n\n" for group, texts in sorted(groups.items())
    )
    about = linked(c_text(header[: header.index("*/") + 2]), where)
    listed = "".join(f"- [{title}]({slug(title)}.md)\n" for title in C_PAGES)
    found["index.md"] = f"# C\n\n{about}\n\n{listed}- [Constants](constants.md)\n"
    return found


def c_declarations(header: str) -> Iterator[tuple[str, str]]:
    """Each comment and what it is about."""
    lines = iter(header.split("\n"))
    for line in lines:
        if not line.startswith("/**"):
            continue
        comment = [line]
        while not comment[-1].endswith("*/"):
            comment.append(next(lines))
        code = [next(lines)]
        if code[0].startswith("#define"):
            while following := next(lines):
                code.append(following)
        elif not code[0].startswith("#"):
            end = "}" if code[0].endswith("{") else ""
            while not (code[-1].startswith(end) and code[-1].endswith(";")):
                code.append(next(lines))
        yield "\n".join(comment), "\n".join(code)


def c_text(comment: str) -> str:
    """A comment as Markdown. Parameters and results become a list."""
    lines = [re.sub(r"^ ?\*? ?", "", line) for line in comment.removeprefix("/**").removesuffix("*/").split("\n")]
    text = "\n".join(line.rstrip() for line in lines).strip()
    text = re.sub(r"^\\param (\w+(?:, \w+)*)[ \n]+", r"- `\1`: ", text, flags=re.MULTILINE)
    text = re.sub(r"^\\return ", "- **Returns** ", text, flags=re.MULTILINE)
    # A list needs a blank line before it.
    parts = re.split(r"\n*(\n- )", text, maxsplit=1)
    # The continuation lines of the list are indented, and must not become code.
    parts[1:] = ["\n", *(re.sub(r"\n {2,}", "\n  ", part) for part in parts[1:])]
    return escaped("".join(parts)) + "\n"


def linked(text: str, where: dict[str, str]) -> str:
    """Names in the text, outside of code, lead to their entries."""

    def link(found: re.Match[str]) -> str:
        name = found[0].removesuffix("()")
        return f"[`{found[0]}`]({where[name]})" if name in where else f"`{found[0]}`"

    lines, in_code = [], False
    for line in text.split("\n"):
        in_code ^= line.startswith("```")
        if not in_code and not line.startswith(("    ", "```")):
            line = re.sub(r"(?<![`\w/])(?:bruit_\w+(?:\(\))?|BRUIT_\w+\*?)(?![`\w])", link, line)
        lines.append(line)
    return "\n".join(lines)


def cpp_page(header: str) -> str:
    """The classes of the header with their public parts, without the bodies of functions."""
    parts = ["# C++\n", cpp_comment(header[: header.index("#ifndef")])]
    header = re.sub(r"^namespace detail \{.*?^\} // namespace detail$", "", header, flags=re.DOTALL | re.MULTILINE)
    for match in re.finditer(
        r"((?:^///[^\n]*\n)+)(?:template <[^\n]*> )?(?:class|struct) (\w+)(?: : [^{\n]*)? \{\n(.*?)^\};",
        header,
        re.DOTALL | re.MULTILINE,
    ):
        comment, name, body = match.groups()
        public = re.split(r"^(?:private|protected):\n", body, maxsplit=1, flags=re.MULTILINE)[0]
        shown = without_bodies(public.replace("public:\n", "", 1)).strip("\n")
        parts.append(f"## bruit::{name}\n\n{cpp_comment(comment)}\n\n```cpp\n{textwrap.dedent(shown)}\n```\n")
    return "\n".join(parts)


def cpp_comment(comment: str) -> str:
    return escaped(re.sub(r"^///? ?", "", comment, flags=re.MULTILINE).strip()) + "\n"


def escaped(text: str) -> str:
    """What looks like HTML outside of code."""
    return re.sub(r"(^ {4}.*|`[^`]*`)|<", lambda found: found[1] or "&lt;", text, flags=re.MULTILINE)


def without_bodies(code: str) -> str:
    """Functions without their bodies and the initializers before these."""
    lines, depth = [], 0
    for line in code.split("\n"):
        if line.strip().startswith("//"):
            if depth == 0:
                lines.append(line)
            continue
        if depth == 0 and line.strip().startswith(": "):
            lines[-1] += ";"
        elif depth == 0:
            line_shown, count = re.subn(r"(\)[^(){};:]*)(?: : .*)?\{.*$", r"\1", line)
            lines.append(line_shown.rstrip() + ";" if count else re.sub(r"^( *(?:class|struct) \w+).*\{$", r"\1;", line))
        depth += line.count("{") - line.count("}")
    return "\n".join(lines)
