"""Wrote `python/tests/surface.json` with the wheel of release 0.1.2 and all its extras: `python write_surface.py > FILE`."""

import importlib
import inspect
import json

import bruit

MODULES = """aio aio.testing cachelib channels django errors events fastapi flask_caching huey jobs limits projections sim
    sim.plot socketio testing typed""".split()
# Programs construct these, and the classes of the backends. The other constructors are private.
CONSTRUCTED = """Delete HybridClock Node Phase Projection Put Refuse Runtime SameMachine Scenario TypedLog TypedNode Types
    VectorClock World""".split()
BACKENDS = ("cachelib", "channels", "django", "flask_caching", "huey", "limits", "socketio")


def is_ours(thing):
    return str(getattr(thing, "__module__", "")).startswith("bruit")


def parameters(function):
    """Return the parameter list without `self`, annotations and defaults that are not literals, or None."""
    try:
        given = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):
        return None

    def plain(one):
        is_literal = one.default is one.empty or type(one.default) in (type(None), bool, int, float, str, bytes)
        return one.replace(annotation=one.empty, default=one.default if is_literal else ...)

    return str(inspect.Signature([plain(one) for one in given if one.name != "self"]))[1:-1].replace("Ellipsis", "...")


def names(module, seen):
    own = [name for name, thing in vars(module).items() if getattr(thing, "__module__", "") == module.__name__ and name[0] != "_"]
    for name in sorted(getattr(module, "__all__", own)):
        thing = getattr(module, name)
        is_class = inspect.isclass(thing) and is_ours(thing)
        is_constructed = is_class and (name in CONSTRUCTED or module.__name__.endswith(BACKENDS) and is_ours(thing.__init__))
        yield name, parameters(thing) if is_constructed or inspect.isroutine(thing) else None
        if is_class and thing not in seen:
            seen.add(thing)
            bases = [vars(base) for base in thing.__mro__ if is_ours(base)]
            for member in sorted({key for base in bases for key in [*base, *base.get("__annotations__", ())] if key[0] != "_"}):
                value = getattr(thing, member, None)
                yield f"{name}.{member}", parameters(value) if inspect.isroutine(value) else None


seen = set()
modules = {name: dict(names(importlib.import_module(name), seen)) for name in ["bruit", *(f"bruit.{one}" for one in MODULES)]}
options = {key: "|".join([one.lan, one.wan, one.local, *one.choices]) for key, one in bruit.options().items()}
print(json.dumps({"modules": modules, "options": options}, indent=1))
