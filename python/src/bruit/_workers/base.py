"""What the blocking and the asyncio worker have in common."""

from __future__ import annotations

from bruit import _logging, _native
from bruit._node_base import NodeBase
from bruit._states import NodeState
from bruit._workers import servers
from bruit._workers.settings import Settings
from bruit.errors import StateError

# Seconds to wait for running workers that do not answer, and for seeds. By then gunicorn has killed a suspended worker.
_PATIENCE = 40.0


class WorkerBase(NodeBase):
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        super().__init__(**settings.options)
        self._deferred = []

    def _new_native(self) -> _native.Node:
        own = self._settings
        worker = own.directory, own.voter_address, own.is_plaintext, own.is_command, _PATIENCE, servers.has_successor
        return _native.Node(*self._made, _logging.ring(), self._log_level, worker)

    def _starting(self) -> _native.Pending[None]:
        if self.state is not NodeState.NEW:
            raise StateError(f"worker {self.name} has already been started; omit this call, or pass start=False to bruit.worker")
        return super()._starting()

    def _start_jobs(self) -> None:
        deferred, self._deferred = self._deferred, None
        for start_job in deferred or ():
            start_job()
