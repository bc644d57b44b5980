"""The cachelib backend, under cachelib's own tests and Flask-Caching."""

from __future__ import annotations

import itertools

import bruit
import flask
import flask_caching
import pytest
import upstream

ADAPTER = """
import bruit, bruit.cachelib, clear, common, has, serializer

# The second worker owns half of the keys.
workers = [bruit.worker("state") for _ in range(2)]

class TestBruit(common.CommonTests, clear.ClearTests, has.HasTests, serializer.SerializerTests):
    def cache_factory(self, **options):
        workers[1].cache("cachelib", timeout=60).clear()
        return bruit.cachelib.Cache("state", timeout=60, **options)
"""

# Only the fixtures that start other servers use this module.
WITHOUT_XPROCESS = "import sys, types; sys.modules['xprocess'] = types.SimpleNamespace(ProcessStarter=None)"


@pytest.mark.slow
def test_the_tests_of_cachelib_pass(tmp_path):
    upstream.extract("cachelib", tmp_path, "tests/*.py")
    (tmp_path / "pytest.ini").touch()
    (tmp_path / "conftest.py").write_text(WITHOUT_XPROCESS)
    (tmp_path / "tests/test_bruit.py").write_text(ADAPTER)
    upstream.run(tmp_path, "tests/test_bruit.py", timed=["expiration"])


def test_flask_caching_caches_a_view_and_clears_only_its_prefix(tmp_path):
    app, calls = flask.Flask(__name__), itertools.count()
    app.config.update(CACHE_TYPE="bruit.flask_caching.Cache", CACHE_DIR=tmp_path)
    pages, other = flask_caching.Cache(app), flask_caching.Cache(app, config={"CACHE_KEY_PREFIX": "other"})
    app.get("/")(pages.cached()(lambda: str(next(calls))))
    with bruit.worker(tmp_path) as node:
        other.set("forever", 1, timeout=0)
        assert [app.test_client().get("/").text for _ in range(2)] == ["0", "0"]
        assert 0 < node.cache("flask_cache_").entry("view//").ttl <= 300
        pages.clear()
        assert app.test_client().get("/").text == "1"
        assert node.cache("other").entry("forever").ttl is None
