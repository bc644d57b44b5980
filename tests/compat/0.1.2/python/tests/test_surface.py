"""Every public name, signature and option of the release is still accepted. `write_surface.py` recorded them."""

import importlib
import inspect
import json
import pathlib

import bruit
import pytest
from conftest import OPTIONS

SURFACE = json.loads(pathlib.Path(__file__).with_name("surface.json").read_text(encoding="utf-8"))
NEEDS = {f"bruit.{name}": name for name in "cachelib channels django fastapi flask_caching huey limits socketio".split()}
NEEDS["bruit.sim.plot"] = "matplotlib"


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("module_name", SURFACE["modules"])
def test_names_and_signatures(module_name):
    if module_name in NEEDS:
        pytest.importorskip(NEEDS[module_name])
    module = importlib.import_module(module_name)
    for path, parameters in SURFACE["modules"][module_name].items():
        class_name, _, name = path.rpartition(".")
        owner = getattr(module, class_name) if class_name else module
        if parameters is None:
            assert hasattr(owner, name) or any(name in getattr(base, "__annotations__", ()) for base in owner.__mro__), path
            continue
        try:
            check_accepts(getattr(owner, name), inspect.signature(eval(f"lambda {parameters}: None")).parameters.values())
        except (AssertionError, TypeError) as error:
            pytest.fail(f"{module_name}.{path}({parameters}): {error}")


def check_accepts(function, released):
    try:
        signature = inspect.signature(function)
    except ValueError:  # Some native classes have none, depending on the version of Python.
        return
    now = inspect.Signature([one for one in signature.parameters.values() if one.name != "self"])
    positional = [one for one in released if one.kind <= one.POSITIONAL_OR_KEYWORD]
    for old, new in zip(positional, now.parameters.values()):
        assert old.name == new.name or old.kind == old.POSITIONAL_ONLY or new.kind == new.VAR_POSITIONAL
    now.bind_partial(*positional)
    for given in (released, [one for one in released if one.default is one.empty]):
        keywords = {one.name: one for one in given if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)}
        now.bind(*(one for one in given if one.kind == one.POSITIONAL_ONLY), **keywords)
    for old in released:
        if old.kind in (old.VAR_POSITIONAL, old.VAR_KEYWORD):
            assert any(new.kind == old.kind for new in now.parameters.values())


def test_options_accept_their_released_defaults_and_keep_their_choices():
    """An option's record has its defaults in the three profiles, and then its choices."""
    released = {key: record.split("|") for key, record in SURFACE["options"].items()}
    for key, record in released.items():
        assert set(record[3:]) <= set(bruit.options()[key].choices), key
    del released["dispatch"]  # not an option in Python
    for profile in range(3):
        bruit.Node(**{**{key: record[profile] for key, record in released.items() if record[profile]}, **OPTIONS}).stop()
