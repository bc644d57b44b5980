"""How a node finds its first members."""

from __future__ import annotations

import asyncio
import threading

import bruit
import bruit.aio
import pytest
from conftest import alone, until


def test_a_port_alone_is_a_member_on_this_machine():
    with alone("a") as a:
        port = a.address.rpartition(":")[2]
        with alone("b", seeds=f":{port}") as b, alone("c") as c:
            assert len(b.wait_for(2, timeout=20)) >= 2
            assert c.join(port, timeout=20) == 1


def test_an_ipv6_address_needs_brackets_only_before_a_port():
    alone(seeds=["::1", "fd00::7"])
    with pytest.raises(bruit.AddressError, match=r"expected \[::1\]:18946"):
        alone(seeds="::1:18946")


def test_a_function_for_seeds_is_asked_until_it_names_a_member(caplog):
    answers = iter([OSError("the registry is down"), 7, []])
    with alone("a") as a:

        def registry():
            answer = next(answers, a.address)
            if isinstance(answer, Exception):
                raise answer
            return answer

        with alone("b", seeds=registry, seed_retry_min="10ms") as b:
            b.wait_for(2, timeout=20)
            assert b.get("seeds") == "seeds()"
            assert b.stats()["names_unresolved"] == 2
            until(lambda: "OSError: the registry is down" in caplog.text and "expected 'host:port'" in caplog.text)
            b.configure(seeds=["127.0.0.1:1"])
            assert b.get("seeds") == "127.0.0.1:1"


def test_seeds_come_from_files_and_commands(tmp_path):
    with alone("a") as a:
        listed = tmp_path / "seeds.csv"
        listed.write_text(f"\ufeff# seeds,,\r\n{a.address},,\r\n", encoding="utf-8", newline="")
        with alone("b", seeds=f"file:{listed}") as b, alone("c", seeds=[f"exec:echo {a.address}"]) as c:
            assert len(b.wait_for(3, timeout=20)) == len(c.wait_for(3, timeout=20)) == 3
            with pytest.raises(bruit.InvalidError, match="join_commands = true"):
                b.join(f"exec:echo {a.address}")
    for seed in ("srv+shop", "mdns+my shop", "file:", "dns+shop"):
        with pytest.raises(bruit.AddressError, match=r"srv\+_name|mdns\+name|file:PATH"):
            alone(seeds=seed)


def test_a_function_for_seeds_may_be_a_coroutine_of_an_event_loop():
    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0") as a:
            loops = []

            async def registry():
                loops.append(asyncio.get_running_loop())
                return [a.address]

            async with bruit.aio.Node("b", bind="127.0.0.1:0", seeds=registry) as b:
                await b.wait_for(2, timeout=20)
            assert set(loops) == {asyncio.get_running_loop()}
            with pytest.raises(TypeError, match="coroutine"):
                alone(seeds=registry)

    asyncio.run(main())


def test_host_names_are_resolved_by_the_function_of_the_program():
    asked = []

    def resolver(host):
        asked.append(host)
        return {"me.test": "127.0.0.1", "seed.test": ["127.0.0.1"], "odd.test": "odd"}[host]

    keys = [bruit.generate_key()]
    with alone("a", keys=keys) as a:
        port = a.address.rpartition(":")[2]
        with alone("b", bind="me.test:0", keys=keys, seeds=f"seed.test:{port}", resolver=resolver) as b:
            b.wait_for(2, timeout=20)
            for name in ("odd.test", "unknown.test"):
                with pytest.raises(bruit.AddressError):
                    b.join(name, timeout=20)
            assert asked == ["me.test", "seed.test", "odd.test", "unknown.test"]
            assert b.stats()["names_unresolved"] == 2
    with pytest.raises(TypeError, match="coroutine"):
        alone(resolver=asyncio.sleep)
    with pytest.raises(TypeError, match="resolver: expected a callable, not 'ns1.test'"):
        alone(resolver="ns1.test")


def test_members_are_remembered_over_a_restart(tmp_path):
    with alone("b") as b:
        with alone("a", remember=tmp_path / "members") as a:
            a.join(b.address, timeout=20)
            a.wait_for(2, timeout=20)
        with alone("a", remember=tmp_path / "members") as a:
            a.wait_for(2, timeout=20)
            assert a.get("seeds") == "remembered members"
