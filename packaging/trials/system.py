"""Makes a small Debian system in a folder, from packages that are installed on this machine. Nothing is downloaded.

The folder has the essential packages, the given ones, and all that they depend on, but nothing else of this machine.
"""

import os
import pathlib
import re
import shutil
import subprocess

DPKG = pathlib.Path("var/lib/dpkg")


def installed() -> dict[str, str]:
    """The packages of this machine: the paragraph of each in dpkg's list, by name. Virtual packages have that of a provider."""
    paragraphs = [
        text for text in pathlib.Path("/", DPKG, "status").read_text().split("\n\n") if "\nStatus: install ok installed" in text
    ]
    packages = {field(text, "Package"): text for text in paragraphs}
    for text in paragraphs:
        for name in names(field(text, "Provides")):
            packages.setdefault(name[0], text)
    return packages


def field(paragraph: str, name: str) -> str:
    found = re.search(rf"^{name}: (.*)", paragraph, re.MULTILINE)
    return found[1] if found else ""


def names(relation: str) -> list[list[str]]:
    """`a (>= 1), b | c:any` as [[a], [b, c]]"""
    return [[re.split(r"[ :(]", choice.strip())[0] for choice in part.split("|")] for part in relation.split(",") if part.strip()]


def with_dependencies(packages: dict[str, str], wanted: list[str]) -> dict[str, str]:
    chosen, waiting = {}, [text for text in packages.values() if field(text, "Essential") == "yes"]
    for name in wanted:
        assert name in packages, f"this machine has no {name}: apt-get install {name}"
        waiting.append(packages[name])
    while waiting:
        text = waiting.pop()
        name = field(text, "Package")
        if name in chosen:
            continue
        chosen[name] = text
        for choices in names(field(text, "Pre-Depends")) + names(field(text, "Depends")):
            waiting += [packages[name] for name in choices if name in packages][:1]
    return chosen


def files_of(name: str, paragraph: str) -> list[str]:
    lists = pathlib.Path("/", DPKG, "info")
    with_architecture = lists / f"{name}:{field(paragraph, 'Architecture')}.list"
    return (with_architecture if with_architecture.exists() else lists / f"{name}.list").read_text().split()


def make(folder: pathlib.Path, wanted: list[str]) -> None:
    chosen = with_dependencies(installed(), wanted)
    paths = set()
    for name, paragraph in chosen.items():
        for path in files_of(name, paragraph):
            # /bin is a link to /usr/bin, and the packages know both names.
            path = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
            if os.path.lexists(path):
                paths.add(path)
    # Links that dpkg made when it installed the packages.
    paths |= {link for link in ("/bin", "/sbin", "/lib", "/lib64") if os.path.islink(link)}
    for link in [*pathlib.Path("/usr/bin").iterdir(), *pathlib.Path("/usr/sbin").iterdir()]:
        if link.is_symlink() and os.readlink(link).startswith("/etc/alternatives/") and os.path.realpath(link) in paths:
            paths |= {str(link), os.readlink(link)}
    folder.mkdir(parents=True)
    files = "\0".join(sorted(path.lstrip("/") for path in paths if path != "/"))
    pack = subprocess.Popen(
        ["tar", "-C", "/", "--create", "--no-recursion", "--null", "--files-from=-"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    unpack = subprocess.Popen(["tar", "-C", str(folder), "--extract", "--same-permissions"], stdin=pack.stdout)
    assert pack.stdin
    with pack.stdin as stdin:
        stdin.write(files.encode())
    assert (pack.wait(), unpack.wait()) == (0, 0), f"tar could not fill {folder}"

    (folder / DPKG / "info").mkdir(parents=True, exist_ok=True)
    (folder / DPKG / "updates").mkdir(exist_ok=True)
    # With it, dpkg finds the files of packages with an architecture in their name.
    shutil.copy(pathlib.Path("/", DPKG, "info/format"), folder / DPKG / "info")
    (folder / DPKG / "status").write_text("\n\n".join(chosen.values()) + "\n")
    for name in chosen:
        for file in pathlib.Path("/", DPKG, "info").glob(f"{name}[.:]*"):
            shutil.copy2(file, folder / DPKG / "info")
    shutil.copytree(pathlib.Path("/", DPKG, "alternatives"), folder / DPKG / "alternatives", dirs_exist_ok=True)
    for name in ("passwd", "group"):
        shutil.copy(folder / f"usr/share/base-passwd/{name}.master", folder / f"etc/{name}")
    make_devices(folder)
    (folder / "tmp").mkdir(exist_ok=True)
    (folder / "tmp").chmod(0o1777)
    subprocess.run(["chroot", folder, "sh", "-c", "ldconfig && pwconv"], check=True)


def make_devices(folder: pathlib.Path) -> None:
    (folder / "dev").mkdir(exist_ok=True)
    for name, number in (("null", 3), ("zero", 5), ("random", 8), ("urandom", 9)):
        subprocess.run(["mknod", "-m", "666", folder / "dev" / name, "c", "1", str(number)], check=True)
