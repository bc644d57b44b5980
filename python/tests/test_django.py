"""The Django cache backend, under Django's own tests of caches and sessions."""

from __future__ import annotations

import warnings
from concurrent.futures import ThreadPoolExecutor

import bruit
import bruit.django
import pytest
import upstream
from conftest import until

ADAPTER = """
import bruit, bruit.django, django, django.conf, django.core.management
from asgiref.sync import async_to_sync

CACHE = {"BACKEND": "bruit.django.Cache", "LOCATION": "state", "OPTIONS": {"timeout": 60}}
django.conf.settings.configure(
    CACHES={"default": CACHE},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=["django.contrib.sessions", "cache", "sessions_tests"],
    ALLOWED_HOSTS=["testserver"],
    SECRET_KEY="test",
    USE_TZ=False,
)
django.setup()
django.core.management.call_command("migrate", run_syncdb=True)

from cache import tests
from django import test
from sessions_tests.tests import CacheSessionTests

# The second worker owns half of the keys.
workers = [bruit.worker("state") for _ in range(2)]
workers[1].cache("django")

def using(backend):
    caches = tests.caches_setting_for_tests(CACHE, exclude={"cull", "zero_cull"}, BACKEND=backend)
    return test.override_settings(CACHES=caches)

@using("bruit.django.Cache")
class TestBlocking(tests.BaseCacheTests, test.TestCase):
    pass

class Awaited(bruit.django.Cache):
    def __init__(self, *args):
        super().__init__(*args)
        for name in "get has_key set add touch delete incr get_many set_many delete_many clear".split():
            setattr(self, name, async_to_sync(getattr(self, "a" + name)))

@using("test_bruit.Awaited")
class TestCoroutines(tests.BaseCacheTests, test.TestCase):
    pass
"""


@pytest.mark.slow
def test_the_tests_of_django_pass(tmp_path):
    upstream.extract("django", tmp_path, "tests/cache/*", "tests/sessions_tests/*")
    (tmp_path / "tests/test_bruit.py").write_text(ADAPTER)
    upstream.run(tmp_path, "tests/test_bruit.py", excluded=["cull"], timed=["_expiration", "test_touch", "forever_timeout"])


@pytest.fixture
def cache(tmp_path):
    with bruit.worker(tmp_path, edition=2):
        yield bruit.django.Cache(tmp_path, {"OPTIONS": {"timeout": 60}})


def test_long_keys_are_accepted_and_stay_distinct(cache):
    keys = ["é" * length + end for length in (2040, 2050, 100_000) for end in "ab"]
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Cache key will cause errors if used with memcached")
        cache.set_many({key: len(key) + ord(key[-1]) for key in keys})
        assert cache.get_many(keys) == {key: len(key) + ord(key[-1]) for key in keys}
        assert cache.delete(keys[-1]) and cache.has_key(keys[-2])
    with cache.lock(keys[-1]):
        assert cache.lock(keys[-1]).locked() and not cache.lock(keys[-2]).locked()


def test_ttl_answers_as_in_django_redis(cache):
    cache.set("brief", 1, 1000)
    cache.set("lasting", 1, None)
    assert 900 < cache.ttl("brief") <= 1000
    assert (cache.ttl("lasting"), cache.ttl("missing")) == (None, 0)


def test_a_lock_has_one_holder_and_survives_clear(cache):
    def increment(_):
        with cache.lock("count", sleep=0.01):
            cache.set("count", cache.get("count", 0) + 1)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(increment, range(12)))
    assert cache.get("count") == 12
    with cache.lock("report", timeout=1000) as held:
        cache.clear()
        rival = cache.lock("report", blocking_timeout=0.2)
        assert held.owned() and held.extend(10) and not rival.acquire(blocking=False)
        with pytest.raises(bruit.django.LockError), rival:
            pass


def test_an_expired_lock_does_not_release_its_successor(cache):
    first, second = cache.lock("report", timeout=0.1), cache.lock("report")
    assert first.acquire()
    until(lambda: second.acquire(blocking=False), 60)
    with pytest.raises(bruit.django.LockNotOwnedError):
        first.release()
    assert second.owned()
