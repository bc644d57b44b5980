"""Guards the package's lock files: daemons close every descriptor, and their own files then reuse the numbers."""

from __future__ import annotations

import os
from typing import Optional, Union


class Descriptor:
    """An open file above descriptor 2, which is used and closed only while its number still refers to that file."""

    def __init__(self, path: Union[str, os.PathLike[str]], flags: int, mode: int) -> None:
        numbers = [os.open(path, flags, mode)]
        try:
            while numbers[-1] <= 2:
                numbers.append(os.dup(numbers[-1]))
            self._identity = os.fstat(numbers[-1])
            self._number: Optional[int] = numbers.pop()
        finally:
            for number in numbers:
                os.close(number)

    def number(self) -> Optional[int]:
        """None once it is closed, by us or by the program."""
        return self._if_ours(self._number)

    def close(self) -> None:
        number, self._number = self._number, None
        if (number := self._if_ours(number)) is not None:
            os.close(number)

    def _if_ours(self, number: Optional[int]) -> Optional[int]:
        try:
            return number if number is not None and os.path.samestat(os.fstat(number), self._identity) else None
        except OSError:
            return None
