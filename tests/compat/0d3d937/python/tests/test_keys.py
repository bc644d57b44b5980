"""A cluster changes its key while it runs."""

import asyncio

import bruit
import bruit.aio
import pytest

OLD, NEW = bruit.generate_key(), bruit.generate_key()


def local(name: str, **options: object) -> bruit.Node:
    return bruit.Node(name, bind="127.0.0.1:0", profile="local", keys=[OLD], **options)


def test_a_key_is_installed_used_and_removed_at_all_members() -> None:
    with local("a") as a, local("b", seeds=[a.address]) as b:
        b.settled(timeout=30)
        told = a.install_key(NEW, everywhere=True)
        assert [(member.name, member.answered, len(member.keys)) for member in told] == [("a", True, 2), ("b", True, 2)]
        old, new = told[0].keys
        assert {member.seals for member in told} == {old}
        with pytest.raises(bruit.StateError, match="in use"):
            a.remove_key(OLD, everywhere=True)
        assert {member.seals for member in b.use_key(NEW, everywhere=True)} == {new}
        assert all(member.keys == (new,) for member in b.remove_key(OLD, everywhere=True))
        assert a.keys() == a.keys(everywhere=True)[:1]
        assert len(a.members().alive) == 2


def test_a_running_node_takes_the_keys_of_a_new_configuration() -> None:
    with local("a") as node:
        assert node.configure(keys=[OLD, NEW]) == []
        (before,) = node.keys()
        assert node.configure(keys=[NEW]) == []
        assert node.keys() == [bruit.MemberKeys("a", True, before.keys[1:], before.keys[1])]


def test_an_invalid_key_is_refused() -> None:
    with local("a") as node:
        with pytest.raises(bruit.InvalidError, match="expected 32"):
            node.install_key(b"short")
        with pytest.raises(bruit.NotFoundError):
            node.use_key(NEW)


def test_asyncio_has_the_same() -> None:
    async def main() -> None:
        async with bruit.aio.Node("a", bind="127.0.0.1:0", profile="local", keys=[OLD]) as node:
            (told,) = await node.install_key(NEW)
            assert (await node.use_key(NEW))[0].seals == told.keys[1]
            assert (await node.remove_key(OLD))[0].keys == told.keys[1:]
            assert len((await node.keys(everywhere=True))[0].keys) == 1

    asyncio.run(main())
