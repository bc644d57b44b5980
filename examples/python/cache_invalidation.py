"""Cache invalidation across web workers: a write at one worker invalidates that item in every worker's cache.

pip install fastapi uvicorn
python cache_invalidation.py items.db 8001 127.0.0.1:7001
python cache_invalidation.py items.db 8002 127.0.0.1:7002 127.0.0.1:7001

curl -X PUT 'http://127.0.0.1:8001/items/tea?text=green'
curl http://127.0.0.1:8002/items/tea
"""

import contextlib
import sqlite3
import sys

import bruit.fastapi
import fastapi
import uvicorn


class Items:
    """A database table with a read-through cache that other workers can invalidate."""

    def __init__(self, path, changes):
        self.database = sqlite3.connect(path, isolation_level=None)
        self.database.execute("CREATE TABLE IF NOT EXISTS items (name TEXT PRIMARY KEY, text TEXT)")
        # A replicated map. Only the entries' versions matter: each write to an item increases its version.
        self.changes = changes
        self.cache = {}

    def version(self, name):
        """Read the item's version from the local replica, without a network round trip."""
        change = self.changes.entry(name)
        return change.version if change else 0

    def read(self, name):
        """Return an item's text, and whether it came from the cache."""
        # Read the version first, so that a concurrent write leaves the cached entry outdated rather than wrongly current.
        version = self.version(name)
        cached = self.cache.get(name)
        if cached is not None and cached[0] == version:
            return cached[1], True
        row = self.database.execute("SELECT text FROM items WHERE name = ?", [name]).fetchone()
        text = row[0] if row else None
        self.cache[name] = version, text
        return text, False

    async def write(self, name, text):
        self.database.execute("REPLACE INTO items VALUES (?, ?)", [name, text])
        # Invalidate after the database write, so that any worker that sees the new version reads the new text.
        change = self.changes.put(name, b"")
        # Read-your-writes: wait up to a second for all workers, because the client's next request may go to any of them.
        with contextlib.suppress(TimeoutError):
            await change.wait("all", timeout=1)


def application(path, bind, *seeds):
    @contextlib.asynccontextmanager
    async def lifespan(app):
        async with bruit.fastapi.running(app, bind=bind, seeds=seeds) as node:
            app.state.items = Items(path, node.map("changed items"))
            print(f"{node.name} at {node.address}", flush=True)
            yield

    app = fastapi.FastAPI(lifespan=lifespan)

    @app.get("/items/{name}")
    async def read(name: str):
        text, is_cached = app.state.items.read(name)
        if text is None:
            raise fastapi.HTTPException(404)
        return {"text": text, "cached": is_cached}

    @app.put("/items/{name}")
    async def write(name: str, text: str):
        await app.state.items.write(name, text)

    return app


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    database, port, *rest = sys.argv[1:]
    uvicorn.run(application(database, *rest), host="127.0.0.1", port=int(port), log_level="warning")
