"""The choice of cipher and compressor."""

from __future__ import annotations

import os
import threading
import zlib

import bruit
import pytest
from bruit.testing import cluster
from conftest import alone, until

AES, CHACHA = "aes-256-gcm", "chacha20-poly1305"
TEXT = b"the same words again " * 2_000


class Deflate:
    def compress(self, data):
        return zlib.compress(data)

    def decompress(self, block, size):
        return zlib.decompressobj().decompress(block, size)


def echo(a, b, *payloads):
    with b.on_message("echo", lambda message: message.data):
        for data in payloads:
            assert a.request(b.name, data, topic="echo", timeout=30).data == data


@pytest.mark.parametrize("has_identity", [False, True])
def test_members_with_different_ciphers_share_a_cluster(has_identity, tmp_path):
    with cluster(0, keys=[bruit.generate_key()]) as nodes:
        a, b, c = (nodes.add(cipher=it, identity=str(tmp_path / it) if has_identity else "") for it in (AES, CHACHA, "auto"))
        nodes.wait(30)
        for other in b, c:
            echo(a, other, b"", os.urandom(3 << 20), *(bytes(size) for size in range(1_250, 1_400)))
        assert (a.about(b.name).cipher, b.about(a.name).cipher, c.about(b.name).cipher) == (AES, CHACHA, CHACHA)
        assert f'bruit_wire_info{{cipher="{AES}",compressor="none"}} 1' in a.metrics()


def test_without_a_key_there_is_no_cipher():
    with alone(cipher=AES) as node:
        assert node.about(node.name).cipher is None
        assert 'cipher="none"' in node.metrics()


@pytest.mark.parametrize("options", [{"compressor": "snappy"}, {"compressor": "deflate", "compress_with": Deflate()}])
def test_packets_are_compressed_only_between_equal_compressors(options):
    with cluster(0, compress_min=1_000) as nodes:
        a, b, lz4 = nodes.add(**options), nodes.add(**options), nodes.add()
        nodes.wait(30)
        echo(a, lz4, TEXT)
        assert (lz4.stats()["packed_saved"], lz4.stats()["packed_bad"], a.about(lz4.name).is_compressed) == (0, 0, False)
        until(lambda: echo(a, b, TEXT, os.urandom(5_000)) or b.stats()["packed_saved"] > len(TEXT) / 2)
        assert a.about(b.name).is_compressed


def test_a_compressor_that_hangs_or_raises_does_not_stop_the_node(caplog):
    release = threading.Event()

    class Broken(Deflate):
        def compress(self, data):
            release.wait()
            raise RuntimeError("no dictionary")

    with cluster(2, compress_min=1_000, compressor="broken", compress_with=Broken()) as (a, b):
        echo(a, b, *[TEXT] * 20)
        release.set()
        until(lambda: "no dictionary" in caplog.text)
        echo(a, b, TEXT)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"compressor": "snapy", "compress_min": 256}, "expected lz4, snappy"),
        ({"compressor": "snappy"}, "also set compress_min"),
        ({"compress_with": Deflate(), "compress_min": 256}, "another name"),
    ],
)
def test_a_compressor_that_would_have_no_effect_is_refused(options, cause):
    with pytest.raises(bruit.InvalidError, match=cause):
        alone(**options).start()
