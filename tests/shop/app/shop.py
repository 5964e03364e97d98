"""Stores each order in PostgreSQL, and counts the requests in Redis."""

import os
from contextlib import closing
from wsgiref.types import StartResponse, WSGIEnvironment

import psycopg2
import redis


def application(request: WSGIEnvironment, respond: StartResponse) -> list[bytes]:
    item = request["wsgi.input"].read().decode()
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as database, database, database.cursor() as cursor:
        cursor.execute("CREATE TABLE IF NOT EXISTS orders (id serial, item text)")
        cursor.execute("INSERT INTO orders (item) VALUES (%s)", [item])
        cursor.execute("SELECT item FROM orders ORDER BY id")
        items = ", ".join(row[0] for row in cursor)
    count = redis.from_url(os.environ["REDIS_URL"]).incr("requests")
    respond("200 OK", [("Content-Type", "text/plain")])
    return [f"request {count}: {items}\n".encode()]
