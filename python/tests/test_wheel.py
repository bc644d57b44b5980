"""The installed files: one wheel for every CPython from 3.9 on."""

from __future__ import annotations

import importlib.metadata
import re

from bruit import _native


def test_its_tag():
    wheel = importlib.metadata.distribution("bruit").read_text("WHEEL")
    tags = [line.split(": ")[1] for line in wheel.splitlines() if line.startswith("Tag: ")]
    assert tags and all(tag.startswith("cp39-abi3-") for tag in tags), tags


def test_its_module_is_for_the_stable_interface():
    assert _native.__file__.endswith(("_native.abi3.so", "_native.pyd"))


def test_its_description_has_no_relative_link():
    """PyPI shows the description without the repository, so such a link would be broken there."""
    description = importlib.metadata.distribution("bruit").read_text("METADATA").partition("\n\n")[2]
    assert description.startswith("# bruit")
    prose = re.sub(r"^```.*?^```$", "", description, flags=re.DOTALL | re.MULTILINE)
    targets = re.findall(r"(?:\]\(|^\[[^]]+\]: *)([^)\s]+)", prose, re.MULTILINE)
    assert [target for target in targets if not target.startswith(("https://", "#"))] == []
