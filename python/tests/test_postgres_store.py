"""examples/python/postgres_log.py on a real PostgreSQL server."""

from __future__ import annotations

import contextlib
import pathlib
import runpy
import time

import bruit
import pytest
from conftest import alone, until
from servers import running_postgres

psycopg = pytest.importorskip("psycopg", reason="psycopg is not installed")
EXAMPLE = runpy.run_path(str(pathlib.Path(__file__).parents[2] / "examples" / "python" / "postgres_log.py"))
PostgresStore = EXAMPLE["PostgresStore"]


@pytest.fixture(scope="module")
def postgres():
    with running_postgres() as running:
        yield running


def read(log, **selection):
    return [event.data for event in log.read(timeout=60, **selection)]


@pytest.mark.slow
def test_the_store_keeps_the_contract(postgres):
    bruit.testing.check_log_store(lambda: PostgresStore(postgres.url, "contract"))


@pytest.mark.slow
def test_a_schema_has_one_writer(postgres):
    with contextlib.closing(PostgresStore(postgres.url, "taken")), pytest.raises(RuntimeError, match="in use"):
        PostgresStore(postgres.url, "taken")


@pytest.mark.slow
def test_the_example_resumes_its_reader(postgres, capsys):
    for text in ("hello", "again"):
        EXAMPLE["main"](postgres.url, text)
        assert capsys.readouterr().out == f"{text}\n"


@pytest.mark.slow
def test_events_survive_a_crash_of_the_database(postgres):
    with alone("a") as node:
        log = node.log("log", store=PostgresStore(postgres.url, "crash"))
        log.append(b"before")
        postgres.stop()
        postgres.start()
        with pytest.raises(bruit.IoError):
            log.append(b"refused")
        with contextlib.suppress(bruit.IoError):
            log.close()
        log = node.log("log", store=PostgresStore(postgres.url, "crash"))
        log.append(b"after")
        assert read(log) == [b"before", b"after"]


@pytest.mark.slow
def test_selections_statistics_and_purge_work_after_a_restart(postgres):
    def opened(node):
        return node.log("log", store=PostgresStore(postgres.url, "queries"))

    early, late = [b"event %d" % number for number in range(250)], [b"event x", b"event y"]
    with alone("a") as a, alone("b", seeds=[a.address]) as b:
        b.wait_for(2, timeout=30)
        log = opened(a)
        log.append_all([("", data) for data in early])
        first, *_, last = log.read(timeout=60)
        between = last.created + 0.002
        until(lambda: time.time() > between + 0.002)
        b.log("log").append_all([("", data) for data in late]).wait(1, 30)
        until(lambda: len(log) == 252, 30)

    with alone("a") as a:
        log = opened(a)
        assert read(log) == early + late
        assert read(log, writer=last.writer) == read(log, since=first.created - 1, until=between) == early
        assert read(log, member="b") == read(log, since=between) == late
        assert read(log, writer=last.writer, after=last.number - 2) == early[-2:]
        assert (log.get(last.id).data, log.get(f"{last.writer}:99999")) == (early[-1], None)
        stats = log.stats()
        assert (stats.events, stats.writers, stats.oldest) == (252, 2, first.created)
        assert stats.newest > between and stats.bytes > sum(map(len, early))
        assert postgres.count("queries", b"event ") == 252
        log.purge()
        log.append(b"new")
        until(lambda: postgres.count("queries", b"event ") == 0, 30)

    with alone("a") as a:
        log = opened(a)
        assert (read(log), log.stats().events, log.get(last.id)) == ([b"new"], 1, None)
