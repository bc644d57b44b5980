"""A custom event log store that keeps events in PostgreSQL. Needs `pip install "psycopg[binary]"`.

python postgres_log.py postgresql://localhost/shop hello     appends an event, and prints the unread events
python postgres_log.py postgresql://localhost/shop again     prints only "again"
"""

import contextlib
import sys
import threading

import bruit
import psycopg
from psycopg import sql

# Positions are unsigned 64-bit integers, which do not fit in a bigint.
TABLES = """
    CREATE TABLE IF NOT EXISTS records (position numeric(20) PRIMARY KEY, data bytea NOT NULL);
    CREATE TABLE IF NOT EXISTS named_values (name text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE IF NOT EXISTS log_end (position numeric(20) NOT NULL);
    INSERT INTO log_end SELECT 0 WHERE NOT EXISTS (SELECT FROM log_end);
"""


class PostgresStore(bruit.LogStore):
    """Stores one member's replica of one log, in a schema of its own.

    It never reconnects, because its lock ends with the connection. After an `IoError`, reopen the log with a new store.
    """

    def __init__(self, url, schema):
        self.db = psycopg.connect(url, autocommit=True)
        self.lock = threading.Lock()  # All threads share one connection.
        try:
            with self.transaction() as db:
                # Two writers would corrupt the replica.
                if not db.execute("SELECT pg_try_advisory_lock(hashtextextended(%s, 0))", [schema]).fetchone()[0]:
                    raise RuntimeError(f"schema {schema!r} is in use: give each log of each member its own")
                db.execute("SET synchronous_commit = on")  # A write must be durable when it returns.
                db.execute(sql.SQL("CREATE SCHEMA IF NOT EXISTS {0}; SET search_path = {0}").format(sql.Identifier(schema)))
                db.execute(TABLES)
        except BaseException:
            self.db.close()
            raise

    @contextlib.contextmanager
    def transaction(self):
        with self.lock, self.db.transaction(), self.db.cursor() as cursor:
            yield cursor

    def execute(self, statement, *values):
        with self.lock:
            return self.db.execute(statement, values, binary=True)

    def range(self):
        first, end = self.execute("SELECT (SELECT min(position) FROM records), position FROM log_end").fetchone()
        return int(end if first is None else first), int(end)

    def append(self, position, records):
        with self.transaction() as db:
            with db.copy("COPY records FROM STDIN") as copy:
                for row in enumerate(records, position):
                    copy.write_row(row)
            # Store the end separately: positions must never be reused, even after their records are deleted.
            db.execute("UPDATE log_end SET position = %s", [position + len(records)])

    def read(self, position):
        page = "SELECT position, data FROM records WHERE position >= %s ORDER BY position LIMIT 100"
        while rows := self.execute(page, position).fetchall():
            for at, data in rows:
                yield int(at), data
            position = int(rows[-1][0]) + 1

    def cut(self, before):
        self.execute("DELETE FROM records WHERE position < %s", before)

    def remove(self, positions):
        self.execute("DELETE FROM records WHERE position = ANY(%s::numeric[])", list(positions))

    def set(self, name, value):
        if value:
            upsert = "INSERT INTO named_values VALUES (%s, %s) ON CONFLICT (name) DO UPDATE SET value = excluded.value"
            self.execute(upsert, name, value)
        else:
            self.execute("DELETE FROM named_values WHERE name = %s", name)

    def get(self, name):
        row = self.execute("SELECT value FROM named_values WHERE name = %s", name).fetchone()
        return row[0] if row else None

    def close(self):
        # Closing releases the lock too, but possibly too late for a store that opens next.
        with contextlib.suppress(psycopg.OperationalError):
            self.execute("SELECT pg_advisory_unlock_all()")
        self.db.close()


def main(url, text):
    with bruit.join("a", bind="127.0.0.1:0") as node:
        notes = node.log("notes", store=PostgresStore(url, "bruit_a_notes"))
        notes.append(text)
        for event in notes.follow("reader", timeout=0.5):
            print(event.data.decode())
            event.done()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
