"""The storages for `limits`, under its own tests, Flask-Limiter and slowapi."""

from __future__ import annotations

import bruit
import bruit.limits
import flask
import flask_limiter
import limits
import pytest
import upstream
from conftest import until
from web_server import Server

# No member knows how many keys a reset removes. Approximate windows are aligned to the wall clock, expire up to 10% late, and are
# moving windows instead of weighted estimates. Some of these names also match a `test_test_…`, which does run.
INEXACT = ["test_fixed_window[", "previous_window", "counter_stats", "window_stats", "moving_window_multiple_cost", "huge_cost"]
EXCLUDED = ["storage_reset", *(f"approximate and {test} and not test_test_" for test in INEXACT)]
SLEEPING = [*INEXACT, "expiry_", "test_sliding_window_counter[", "total_reset", "test_moving_window["]
TIMED = [f"{test} and not test_test_" for test in SLEEPING]

ADAPTER = """
import importlib, os, sys, unittest.mock, uuid
import bruit, bruit.limits, limits.storage, pytest

# Only the parameters for other storages use these modules, and the loop below replaces those parameters.
sys.modules["redis"] = sys.modules["pytest_lazy_fixtures"] = unittest.mock.MagicMock()
if not os.environ.get("UPSTREAM_TIMING"):
    from tests import utils
    utils.fixed_start = utils.async_fixed_start = lambda test: test

# The second worker owns half of the keys.
workers = [bruit.worker("state") for _ in range(2)]

for module in ("test_storage", "test_strategy", "aio.test_storage", "aio.test_strategy"):
    prefix = "async+" if "aio" in module else ""
    uris = [f"{prefix}{scheme}://{os.getcwd()}/state" for scheme in ("bruit", "bruit+approximate")]
    for name, tests in vars(importlib.import_module("tests." + module)).items():
        if name.startswith("Test") and name.endswith(("ConcreteStorages", "Window")):
            tests.pytestmark = [pytest.mark.parametrize("uri", uris, ids=["exact", "approximate"])]
            globals()[name + prefix[:-1]] = tests

@pytest.fixture
def args(uri):
    workers[1].cache("limits", timeout=60).clear()
    return {"name": uuid.uuid4().hex} if "+approximate" in uri else {"timeout": 60}

@pytest.fixture
def expected_instance(uri):
    return type(limits.storage.storage_from_string(uri))

@pytest.fixture
def fixture():
    pass
"""

SLOWAPI = """
import os
import bruit.fastapi, bruit.limits, fastapi, slowapi

limiter = slowapi.Limiter(lambda: "ann", storage_uri=f"bruit://{os.getcwd()}/state?timeout=60")
app = fastapi.FastAPI(lifespan=bruit.fastapi.lifespan("state"))

@app.get("/")
@limiter.limit("2/day")
async def home(request: fastapi.Request, node: bruit.fastapi.Node):
    return {"workers": len(node.members().tagged("worker"))}
"""


@pytest.mark.slow
def test_the_tests_of_limits_pass(tmp_path):
    upstream.extract("limits", tmp_path, "tests/*__init__.py", "tests/utils.py", "tests/*test_st*.py")
    (tmp_path / "test_bruit.py").write_text(ADAPTER)
    upstream.run(tmp_path, "test_bruit.py", excluded=EXCLUDED, timed=TIMED)


@pytest.mark.parametrize("scheme", ["bruit", "bruit+approximate"])
def test_flask_limiter_enforces_each_strategy_even_for_long_keys(tmp_path, scheme):
    with bruit.worker(tmp_path):
        for strategy in limits.strategies.STRATEGIES:
            app = flask.Flask(__name__)
            app.config.update(RATELIMIT_STORAGE_URI=f"{scheme}://{tmp_path}", RATELIMIT_HEADERS_ENABLED=True)
            flask_limiter.Limiter(lambda key=strategy * 1000: key, app=app, default_limits=["2/day"], strategy=strategy)
            app.get("/")(lambda: "")
            replies = [app.test_client().get("/") for _ in range(3)]
            seen = [(one.status_code, one.headers["X-RateLimit-Remaining"]) for one in replies]
            assert seen == [(200, "1"), (200, "0"), (429, "0")]
            assert 0 <= int(replies[2].headers["Retry-After"]) <= 1.2 * 86400


def test_slowapi_uses_the_asyncio_worker_of_its_application(tmp_path):
    (tmp_path / "app.py").write_text(SLOWAPI)
    with Server(tmp_path, "uvicorn", "app:app", "--uds", "web") as web:
        assert until(lambda: web.ask("/"), 90) == web.ask("/") == {"workers": 1}
        assert "2 per 1 day" in web.ask("/")


def test_a_reset_clears_limits_and_a_bad_uri_is_reported(tmp_path):
    with bruit.worker(tmp_path):
        storage = bruit.limits.Storage(tmp_path.as_uri().replace("file", "bruit", 1) + "?copies=2")
        storage.incr("ann", 3600)
        storage.reset()
        assert storage.get("ann") == 0
    with pytest.raises(limits.errors.ConfigurationError, match="directory"):
        bruit.limits.Storage("bruit://shop:6379")
    broken = bruit.limits.Storage(f"bruit://{__file__}/shop", wrap_exceptions=True)
    assert not broken.check()
    with pytest.raises(limits.errors.StorageError):
        broken.get("ann")
