"""Clients of the database.

query ADDRESS SQL          prints the first column of each row
write KIND=ADDRESS...      inserts rows until it is killed, and logs each commit to standard error
"""

import contextlib
import os
import select
import sys
import threading
import time
import uuid
from collections.abc import Iterator

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ, connection

SLOWDOWN = int(os.environ["SLOWDOWN"])
INTERVAL = 0.3 * SLOWDOWN
# A writer that waits for a lost server would lengthen the pause that it measures.
TIMEOUT = max(5, 2 * SLOWDOWN) if "write" in sys.argv else 20
INSERT = """insert into rows values (%s)
returning left(pg_walfile_name(pg_current_wal_insert_lsn()), 8) || ' ' || rtrim(pg_read_file('/etc/hostname'), e'\n')"""


def wait(session: connection) -> None:
    """Gives up on a silent server. Cancelling instead would commit without the standbys."""
    while (state := session.poll()) != POLL_OK:
        readers, writers = ([session], []) if state == POLL_READ else ([], [session])
        if not any(select.select(readers, writers, [], TIMEOUT)):
            raise TimeoutError("the server does not answer")


@contextlib.contextmanager
def connect(address: str) -> Iterator[connection]:
    url = f"postgresql://postgres@{address}/postgres?sslmode=require&gssencmode=disable"
    with contextlib.closing(psycopg2.connect(url, async_=True)) as session:
        wait(session)
        yield session


def query(session: connection, sql: str, *values: str) -> list[object]:
    cursor = session.cursor()
    cursor.execute(sql, values)
    wait(session)
    return [row[0] for row in cursor] if cursor.description else []


def insert(session: connection, kind: str) -> None:
    row, began = uuid.uuid4().hex, time.monotonic()
    [origin] = query(session, INSERT, row)
    os.write(2, f"{row} {kind} {began} {time.monotonic()} {origin}\n".encode())


def write(kind: str, address: str) -> None:
    while True:
        with contextlib.suppress(psycopg2.Error, OSError), connect(address) as session:
            while kind == "direct" and query(session, "select pg_is_in_recovery()") == [True]:
                time.sleep(INTERVAL)
            while True:
                insert(session, kind)
                time.sleep(INTERVAL)
        time.sleep(SLOWDOWN)


def main() -> None:
    match sys.argv[1:]:
        case ["query", address, sql]:
            with connect(address) as session:
                print(*query(session, sql), sep="\n")
        case ["write", *targets]:
            for target in targets:
                threading.Thread(target=write, args=target.split("=")).start()
        case _:
            sys.exit(__doc__)


main()
