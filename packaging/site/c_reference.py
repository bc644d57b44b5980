"""The C and C++ references as Markdown, generated from the comments in the headers."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator

# The comments that open a section of bruit.h (title, introduction) and of bruit.hpp (title).
C_SECTION = re.compile(r"^/\* =+\n \* \d+\. (.+)\n((?: \*.*\n)*?) \* =+ \*/$", re.MULTILINE)
CPP_SECTION = re.compile(r"^// =+ \d+\. (.+?) =+$", re.MULTILINE)


def slug(title: str) -> str:
    return re.sub(r"[^a-z]+", "-", title.lower()).strip("-")


def c_pages(header: str) -> dict[str, str]:
    """{file name: text}: an index, and a page for each section of the header."""
    front, *sections = C_SECTION.split(header)
    assert sections, "bruit.h has no sections: update C_SECTION"
    titles, introductions, bodies = sections[::3], sections[1::3], sections[2::3]
    files = ["index.md", *(f"{slug(title)}.md" for title in titles)]
    listed = "".join(f"- [{title}]({file})\n" for title, file in zip(titles, files[1:]))
    openings = [f"# C\n\n{c_text(front[: front.index('*/') + 2])}\n## Sections\n\n{listed}"]
    openings += [f"# {title}\n\n{c_text(text)}" for title, text in zip(titles, introductions)]
    entries = [c_entries(code) for code in (front[front.index("#include") :], *bodies)]
    where = {name: f"{file}#{name}" for file, found in zip(files, entries) for name in found}
    return {
        file: "\n".join([linked(opening, where), *(f"## {name}\n\n{linked(text, where)}" for name, text in found.items())])
        for file, opening, found in zip(files, openings, entries)
    }


def c_entries(code: str) -> dict[str, str]:
    """{name: text} for each declaration. The constants come first, under one heading."""
    entries, constants = {}, []
    for comment, declaration in c_declarations(code):
        if declaration.startswith("#define"):
            constants.append(f"{comment}\n{declaration}\n")
        elif not declaration.startswith("#"):
            # The name ends a struct or a handle, and precedes the parameters of a function or a function type.
            name = re.search(r"(\w+);$" if "{" in declaration or "(" not in declaration else r"\b(bruit_\w+)\)?\(", declaration)
            assert name, declaration
            entries[name[1]] = f"```c\n{declaration}\n```\n\n{c_text(comment)}"
    return {"Constants": f"```c\n{''.join(constants)}```\n", **entries} if constants else entries


def c_declarations(header: str) -> Iterator[tuple[str, str]]:
    """Each doc comment, with the declaration below it."""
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
    return escaped(re.sub(r"\n*^(- .*(?:\n(?:- | +).*)*)", c_list, text, flags=re.MULTILINE)) + "\n"


def c_list(found: re.Match[str]) -> str:
    """A list as the generator needs it: after a blank line, with one line per item, and nested by four spaces."""
    items = re.sub(r"\n +(?![ ]|- )", " ", found[1])
    return "\n\n" + re.sub(r"^ +- ", "    - ", items, flags=re.MULTILINE)


def linked(text: str, where: dict[str, str]) -> str:
    """Links the API names outside code blocks to their entries."""

    def link(found: re.Match[str]) -> str:
        name = found[0].removesuffix("()")
        return f"[`{found[0]}`]({where[name]})" if name in where else f"`{found[0]}`"

    lines, in_code = [], False
    for line in text.split("\n"):
        in_code ^= line.startswith("```")
        if not in_code and not re.match(r"```|    (?!- )", line):
            line = re.sub(r"(?<![`\w/])(?:bruit_\w+(?:\(\))?|BRUIT_\w+\*?)(?![`\w])", link, line)
        lines.append(line)
    return "\n".join(lines)


def cpp_page(header: str) -> str:
    """The header's documented declarations by section, without private parts and function bodies."""
    parts = ["# C++\n", cpp_comment(header[: header.index("// Contents:")])]
    header = re.sub(r"^namespace detail \{.*?^\} // namespace detail$", "", header, flags=re.DOTALL | re.MULTILINE)
    _, *sections = CPP_SECTION.split(header)
    # A declaration is one line, or runs from a line that opens it to the next closing brace in the first column.
    documented = r"((?:^///.*\n)+)((?:template <[^(\n]*>\n)?(?:.*[{,]\n(?s:.*?)^\}|.*))"
    for title, code in zip(sections[::2], sections[1::2]):
        parts.append(f"## {title}\n")
        for comment, declaration in re.findall(documented, code, re.MULTILINE):
            name, shown = cpp_declaration(declaration)
            parts.append(f"### bruit::{name}\n\n{cpp_comment(comment)}\n\n```cpp\n{shown}\n```\n")
    return "\n".join(parts)


def cpp_declaration(code: str) -> tuple[str, str]:
    """The name that `code` declares, and its public interface."""
    if whole := re.match(r"(?:template <.*>\s)?(?:class|struct) (\w+).*\{\n((?s:.*))\}", code):
        public = re.split(r"^(?:private|protected):\n", whole[2], maxsplit=1, flags=re.MULTILINE)[0]
        return whole[1], textwrap.dedent(without_bodies(public.replace("public:\n", "", 1)).strip("\n"))
    name = re.search(r"(\w+) ?[({;=]", code)
    assert name, code
    return name[1], code if code.startswith("enum") else without_bodies(code)


def cpp_comment(comment: str) -> str:
    return escaped(re.sub(r"^///? ?", "", comment, flags=re.MULTILINE).strip()) + "\n"


def escaped(text: str) -> str:
    """Escapes `<` outside code."""
    return re.sub(r"(^ {4}(?!- ).*|`[^`]*`)|<", lambda found: found[1] or "&lt;", text, flags=re.MULTILINE)


def without_bodies(code: str) -> str:
    """Removes function bodies and member initializers."""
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
