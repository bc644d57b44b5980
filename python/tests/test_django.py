"""The Django cache backend, under Django's own tests of caches and sessions."""

from __future__ import annotations

import pytest
import upstream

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
