"""Visitors of the web platform: load.py CERTIFICATE HOST:PORT...

Prints `ready`, runs until its input ends, and prints its counts as JSON. Each failure is a line on standard error.
"""

import http.client
import json
import os
import socket
import ssl
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from functools import partial

import websocket

SLOWDOWN = int(os.environ["SLOWDOWN"])
PAUSE = 0.5 * SLOWDOWN
TIMEOUT = max(15, 5 * SLOWDOWN)
CLOSED = (ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError, websocket.WebSocketConnectionClosedException)

tls = ssl.create_default_context(cafile=sys.argv[1])
done = threading.Event()
attempts = threading.Semaphore(0)
events: list[str] = []


def connect(endpoint: str) -> ssl.SSLSocket:
    host, port = endpoint.split(":")
    try:
        return tls.wrap_socket(socket.create_connection((host, int(port)), TIMEOUT), server_hostname="localhost")
    finally:
        attempts.release()


def send_requests(method: str, path: str, per_connection: int, endpoint: str) -> None:
    """Uses one connection. As in a browser, it is no failure if the server closes it between two requests."""
    client = http.client.HTTPConnection("localhost")
    with connect(endpoint) as client.sock:
        for number in range(per_connection):
            try:
                client.request(method, path)
                response = client.getresponse()
            except CLOSED:
                if number == 0:
                    raise
                events.append("reconnects")
                return
            body = response.read()
            if response.status != 200:
                raise ValueError(f"{method} {path}: {response.status} {body!r}")
            events.append("requests")
            if done.wait(PAUSE) or response.will_close:
                return


def send_messages(endpoint: str) -> None:
    """Uses one WebSocket. It may end with a task that it passes through, but not fall silent."""
    with connect(endpoint) as stream:
        client = websocket.create_connection("wss://localhost/api/echo", TIMEOUT, socket=stream)
        while not done.wait(PAUSE):
            sent = str(time.monotonic())
            try:
                client.send(sent)
                received = client.recv()
            except CLOSED:
                received = ""
            if not received:
                events.append("dropped_sockets")
                return
            if received != sent:
                raise ValueError(f"{received!r} instead of {sent!r}")
            events.append("messages")


def repeat(visit: Callable[[str], None], endpoint: str) -> None:
    while not done.is_set():
        try:
            visit(endpoint)
        except Exception as error:
            events.append("failed")
            print(time.strftime("%T"), endpoint, repr(error), file=sys.stderr)
            done.wait(PAUSE)


# Balancers take three tasks in rounds, in any order, so five connections in a row reach them all.
visits: list[Callable[[str], None]] = [
    *[send_messages] * 5,
    *[partial(send_requests, "POST", "/api/visits", sys.maxsize)] * 3,
    partial(send_requests, "GET", "/", sys.maxsize),
    partial(send_requests, "GET", "/api/version", 1),
]
threads = [threading.Thread(target=repeat, args=(visit, endpoint)) for visit in visits for endpoint in sys.argv[2:]]
for thread in threads:
    thread.start()
    attempts.acquire()
print("ready", flush=True)
sys.stdin.read()
done.set()
for thread in threads:
    thread.join()
print(json.dumps(Counter(events)))
