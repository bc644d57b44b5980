"""Numbered, incompressible items, which a receiver can verify without the sender."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest

from samples import Trouble

# A transaction of this size fits in the default `quorum_max_write`.
BATCH_BYTES = 15_000


def value(number: int, size: int) -> bytes:
    head = number.to_bytes(4, "big")
    return head + hashlib.shake_128(head).digest(size - len(head))


def keyed(values: Iterable[bytes]) -> dict[str, bytes]:
    return {data[:4].hex(): data for data in values}


def batches(values: list[bytes]) -> Iterator[list[bytes]]:
    step = BATCH_BYTES // len(values[0])
    return (values[first : first + step] for first in range(0, len(values), step))


def verify(received: Iterable[object], expected: Iterable[object]) -> None:
    for position, (one, other) in enumerate(zip_longest(received, expected)):
        if one != other:
            raise Trouble(f"item {position} is {one!r:.60}, expected {other!r:.60}")


def job_numbers(jobs: Sequence[bytes], values: Sequence[bytes]) -> list[int]:
    numbers = {data: number for number, data in enumerate(values)}
    if unknown := sum(job not in numbers for job in jobs):
        raise Trouble(f"{unknown} delivered jobs were never appended")
    return [numbers[job] for job in jobs]


def verify_once(numbers: Sequence[int]) -> None:
    if repeated := len(numbers) - len(set(numbers)):
        raise Trouble(f"{repeated} jobs were redelivered, although no member failed")
