"""The simulator finds a lost update: a write that omits its fencing token.

    python fencing_bug.py             finds the bug, and prints the seed that replays it
    python fencing_bug.py --fixed     passes with the same seeds
    python fencing_bug.py --real      runs the same test on real nodes, where the bug rarely shows

Three workers issue invoice numbers from one database, under a lock. A worker that is paused for longer than its lease loses the
lock without noticing, and then overwrites its successor's work. Only the database can stop that, by rejecting old tokens.
"""

import asyncio
import contextlib
import sys

import bruit
from bruit.aio import testing

OPTIONS = {"edition": 2, "quorum": "n0,n1,n2", "quorum_lease": "1s", "probe_interval": "1s"}


class Database:
    """An in-memory fake of an external database. It survives the crashes of the workers."""

    def __init__(self):
        self.invoices = []
        self.fence = 0

    async def last_number(self, fence=None):
        await self.admit(fence)
        return self.invoices[-1] if self.invoices else 0

    async def insert(self, number, fence=None):
        await asyncio.sleep(0.4)  # writes are slow
        await self.admit(fence)
        assert number not in self.invoices, f"invoice {number} was issued twice"
        self.invoices.append(number)

    async def admit(self, fence):
        await asyncio.sleep(0.05)  # the network
        if fence is not None:
            if fence < self.fence:
                raise bruit.LostError("stale fencing token")
            self.fence = fence


async def issue_invoices(node, database):
    while True:
        with contextlib.suppress(bruit.LostError):
            async with node.lock("invoices") as lock:
                number = await database.last_number(fence=lock.fence) + 1
                if "--fixed" in sys.argv:
                    await database.insert(number, fence=lock.fence)
                else:
                    lock.check()  # not enough: the process can be paused right after this line
                    await database.insert(number)


async def invoice_numbers_are_unique(cluster):
    database = Database()
    cluster.serve(lambda node: issue_invoices(node, database))
    await cluster.chaos(6, longest=3)
    issued = len(database.invoices)
    await cluster.until(lambda: len(database.invoices) > issued)  # the cluster recovers


if __name__ == "__main__":
    try:
        if "--real" in sys.argv:
            testing.run(invoice_numbers_are_unique, **OPTIONS)
        else:
            testing.simulate(invoice_numbers_are_unique, seeds=range(20), **OPTIONS)
    except bruit.sim.SimulationError as failure:
        sys.exit(str(failure))
    print("no invoice was issued twice")
