"""Runs uvicorn without a race in its supervisor (0.59), which now and then aborts a reload on a busy machine.

A worker's main thread and the thread that answers health checks both create its `Server` on first use. If each creates one, the
worker never reports that it is ready.
"""

import uvicorn
from uvicorn.supervisors.multiprocess import Process

original = Process.target


def target(self, *arguments, **options):
    getattr(self, "server", None)
    original(self, *arguments, **options)


Process.target = target

if __name__ == "__main__":
    uvicorn.main()
