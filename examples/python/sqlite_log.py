"""A custom event log store that keeps events in the application's SQLite database.

python sqlite_log.py events.db hello     appends an event, and prints the unread events
python sqlite_log.py events.db again     prints only "again"
"""

import sqlite3
import sys
import threading

import bruit

# Positions are unsigned 64-bit integers, but SQLite's are signed. Subtracting this offset preserves their order.
HALF = 1 << 63


class SqliteStore(bruit.LogStore):
    """Stores a log's records by position, and its values by name."""

    def __init__(self, path):
        self.db = sqlite3.connect(path, check_same_thread=False, isolation_level=None)
        self.lock = threading.Lock()  # All threads share one connection.
        self.db.execute("PRAGMA synchronous = FULL")
        self.db.execute("CREATE TABLE IF NOT EXISTS records (position INTEGER PRIMARY KEY, data BLOB NOT NULL)")
        self.db.execute("CREATE TABLE IF NOT EXISTS kept (name TEXT PRIMARY KEY, value BLOB NOT NULL)")

    def change(self, *statements):
        """Run several statements in one transaction."""
        with self.lock:
            self.db.execute("BEGIN IMMEDIATE")
            try:
                for sql, rows in statements:
                    self.db.executemany(sql, rows)
                self.db.execute("COMMIT")
            except BaseException:
                self.db.execute("ROLLBACK")
                raise

    def select(self, sql, *values):
        with self.lock:
            return self.db.execute(sql, values).fetchall()

    def range(self):
        first, last = self.select("SELECT min(position), max(position) FROM records")[0]
        end = int(self.get("own/end") or 0)
        return (end, end) if first is None else (first + HALF, max(last + HALF + 1, end))

    def append(self, position, records):
        # Store the end separately: positions must never be reused, even after their records are deleted.
        end = position + len(records)
        self.change(
            ("INSERT INTO records VALUES (?, ?)", [(position + n - HALF, data) for n, data in enumerate(records)]),
            ("REPLACE INTO kept VALUES ('own/end', ?)", [(str(end).encode(),)]),
        )

    def read(self, position):
        found = True
        while found:
            sql = "SELECT position, data FROM records WHERE position >= ? ORDER BY position LIMIT 100"
            found = self.select(sql, position - HALF)
            for at, data in found:
                position = at + HALF + 1
                yield at + HALF, data

    def cut(self, before):
        self.change(("DELETE FROM records WHERE position < ?", [(before - HALF,)]))

    def remove(self, positions):
        self.change(("DELETE FROM records WHERE position = ?", [(position - HALF,) for position in positions]))

    def set(self, name, value):
        self.change(("REPLACE INTO kept VALUES (?, ?)", [(name, value)]))

    def get(self, name):
        found = self.select("SELECT value FROM kept WHERE name = ?", name)
        return found[0][0] if found and found[0][0] else None

    def close(self):
        self.db.close()


def main(path, text):
    with bruit.join("a", bind="127.0.0.1:0") as node:
        notes = node.log("notes", store=SqliteStore(path))
        notes.append(text)
        for event in notes.follow("reader", timeout=0.5):
            print(event.data.decode())
            event.done()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
