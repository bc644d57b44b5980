"""When a periodic job is due. All times are Unix seconds, so members with the same schedule compute the same runs."""

from __future__ import annotations

import datetime
import math
import zoneinfo
from typing import NamedTuple, Union

from bruit import _convert
from bruit._convert import Duration
from bruit.errors import InvalidError


class Run(NamedTuple):
    """One scheduled run of a job."""

    due: float
    number: int
    """Increases with each run of one schedule."""


class Interval:
    """A fixed period, aligned to the Unix epoch."""

    def __init__(self, interval: Duration, at: Duration) -> None:
        period, offset = _convert.seconds(interval, "interval"), _convert.seconds(at, "at")
        if not period or offset is None or offset >= period:
            raise InvalidError(f"every: expected a positive interval and an `at` shorter than it, not {interval!r} and {at!r}")
        self._period, self._offset = period, offset

    def latest(self, now: float) -> Run:
        """Return the last run that is due at or before `now`."""
        number = int((now - self._offset) // self._period)
        return Run(number * self._period + self._offset, number)

    def after(self, run: Run) -> float:
        """Return when the next run is due."""
        return run.due + self._period


class Cron:
    """A cron expression in a time zone. It has the methods of `Interval`."""

    def __init__(self, expression: str, timezone: Union[str, datetime.tzinfo]) -> None:
        try:
            import cronsim
        except ImportError as error:
            raise ImportError("cron expressions need the cronsim package; run: pip install 'bruit[cron]'") from error
        try:
            self._zone = timezone if isinstance(timezone, datetime.tzinfo) else zoneinfo.ZoneInfo(timezone)
        except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
            raise InvalidError(
                f"cron: unknown time zone {timezone!r}; use an IANA name such as 'Europe/Paris', or install the tzdata package"
            ) from None
        self._expression, self._matches = expression, cronsim.CronSim
        try:
            next(self._matches(expression, datetime.datetime.now(self._zone)))
        except (cronsim.CronSimError, StopIteration) as error:
            cause = str(error).lower() or "it matches no date"
            raise InvalidError(f"cron expression {expression!r}: {cause}; expected 'minute hour day month weekday'") from None

    def latest(self, now: float) -> Run:
        earlier = self._matches(self._expression, self._local(math.floor(now) + 1), reverse=True)
        due = next(at for match in earlier if (at := match.timestamp()) <= now)
        # While the clock repeats an hour, a backward search by local time misses the rest of that hour's first pass.
        while (later := self._following(due)) <= now:
            due = later
        return Run(due, int(due))

    def after(self, run: Run) -> float:
        return self._following(run.due)

    def _following(self, due: float) -> float:
        later = self._matches(self._expression, self._local(due))
        return next((at for match in later if (at := match.timestamp()) > due), math.inf)

    def _local(self, at: float) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(at, self._zone)


Schedule = Union[Interval, Cron]
