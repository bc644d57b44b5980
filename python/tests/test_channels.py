"""The channel layer: channels_redis's own tests, and what they cannot show in one process."""

from __future__ import annotations

import asyncio

import pytest
import upstream
from bruit.channels import ChannelLayer
from channels.exceptions import ChannelFull, MessageTooLarge
from conftest import until

# The first two inspect Redis keys and a private buffer. The layer refuses a bad prefix with InvalidError. channels_redis marks
# the last one as an expected failure.
EXCLUDED = ["group_key_format", "receive_buffer_respects_capacity", "reject_bad_client_prefix", "one_channel_expires_message"]

ADAPTER = """
import sys, types, uuid
import bruit, bruit.channels

node = bruit.Node(bind="127.0.0.1:0", log_level=40).start()

class Layer(bruit.channels.ChannelLayer):
    def __init__(self, hosts=None, **config):
        super().__init__(node=node, prefix=uuid.uuid4().hex, **config)

    async def close_pools(self):
        pass

sys.modules["channels_redis.core"] = types.SimpleNamespace(ChannelFull=bruit.channels.ChannelFull, RedisChannelLayer=Layer)
"""


@pytest.mark.slow
def test_the_tests_of_channels_redis_pass(tmp_path):
    upstream.extract("channels_redis", tmp_path, "tests/test_core.py")
    (tmp_path / "conftest.py").write_text(ADAPTER)
    upstream.run(tmp_path, "tests/test_core.py", excluded=EXCLUDED, timed=["message_expiry"])


def test_channels_and_groups_span_members(bruit_cluster):
    async def main(a, b, c):
        stalled, healthy = await b.new_channel(), await c.new_channel()
        for channel in (stalled, healthy):
            await a.group_add("room", channel)
        for number in range(2):
            await a.send(stalled, {"n": number})
        with pytest.raises(ChannelFull):
            await a.send(stalled, {})
        for number in range(5):
            await a.group_send("room", {"n": number, "data": b"\xff"})
            assert await c.receive(healthy) == {"n": number, "data": b"\xff"}
        assert [await b.receive(stalled) for _ in range(2)] == [{"n": 0}, {"n": 1}]

        await b.group_discard("room", healthy)
        await b.group_add("hall", healthy)
        for group in ("room", "hall"):
            await a.group_send(group, {"in": group})
        assert await c.receive(healthy) == {"in": "hall"}

        # The specification's limit is 1 MB of JSON, and floats grow in MessagePack.
        for large in ({"text": "x" * 1_000_000}, {"numbers": [0.5] * 249_000}):
            await a.group_send("hall", large)
            await a.send(healthy, large)
            assert [await c.receive(healthy) for _ in range(2)] == [large, large]
        with pytest.raises(MessageTooLarge, match="exceeds 4 MiB.*max_broadcast"):
            await a.group_send("room", {"data": bytes(4 << 20)})
        with pytest.raises(ValueError, match="another process"):
            await a.receive(healthy)
        with c.node:
            pass
        await a.send(healthy, {})

    asyncio.run(main(*(ChannelLayer(node=node, capacity=2) for node in bruit_cluster(3))))


def test_a_normal_channel_holds_its_messages_until_it_has_a_receiver(bruit_cluster):
    async def main(a, b):
        for batch in (range(3), range(3, 6)):
            for number in batch:
                await a.send("thumbnails", {"n": number})
            assert [(await b.receive("thumbnails"))["n"] for _ in batch] == list(batch)

    asyncio.run(main(*(ChannelLayer(node=node) for node in bruit_cluster(2))))


def test_abandoned_channels_and_groups_leave_nothing_behind(node):
    async def main():
        channel = await layer.new_channel()
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(layer.receive(channel), 0.01)
        await layer.group_add("room", channel)
        await layer.send(channel, {})

    layer = ChannelLayer(node=node, expiry=0.01, group_expiry=0.01)
    asyncio.run(main())
    boxes = layer._mailboxes
    until(lambda: not (boxes.sweep() or boxes._queues or boxes._groups or boxes._waiters))


def test_a_short_lived_django_process_reaches_a_group(tmp_path, script):
    code = """
    import sys, asgiref.sync, channels.layers, django.conf
    layer = {"BACKEND": "bruit.channels.ChannelLayer", "CONFIG": {"directory": sys.argv[1]}}
    django.conf.settings.configure(CHANNEL_LAYERS={"default": layer})
    asgiref.sync.async_to_sync(channels.layers.get_channel_layer().group_send)("room", {"type": "hello"})
    """

    async def main():
        await layer.group_add("room", channel := await layer.new_channel())
        script(code, str(tmp_path)).succeed(90)
        assert await layer.receive(channel) == {"type": "hello"}

    layer = ChannelLayer(tmp_path)
    with layer.node:
        asyncio.run(main())
