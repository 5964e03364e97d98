"""`shop.py web` lists and stores orders in PostgreSQL. `shop.py webhook` admits its pods, and gives them the database's name."""

import base64
import json
import signal
import ssl
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2


class Handler(BaseHTTPRequestHandler):
    def body(self) -> str:
        return self.rfile.read(int(self.headers["Content-Length"])).decode()

    def respond(self, value: object) -> None:
        data = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)


class Web(Handler):
    def do_GET(self) -> None:
        if self.path == "/client":
            self.respond(self.headers["X-Forwarded-For"])
        else:
            self.respond(query("SELECT item FROM orders ORDER BY item"))

    def do_POST(self) -> None:
        self.respond(query("INSERT INTO orders VALUES (%s) RETURNING item", self.body()))


class Webhook(Handler):
    def do_POST(self) -> None:
        review = json.loads(self.body())
        request = review.pop("request")
        response: dict[str, object] = {"uid": request["uid"]}
        if "team" in request["object"]["metadata"]["labels"]:
            patch = [{"op": "add", "path": "/spec/containers/0/env", "value": [{"name": "PGHOST", "value": "db-0.db"}]}]
            response.update(allowed=True, patchType="JSONPatch", patch=base64.b64encode(json.dumps(patch).encode()).decode())
        else:
            response.update(allowed=False, status={"message": "a pod needs the label team"})
        self.respond({**review, "response": response})


def query(statement: str, *values: str) -> list[str]:
    with closing(psycopg2.connect(user="postgres", connect_timeout=5)) as connection, connection:
        cursor = connection.cursor()
        cursor.execute(statement, values)
        return [row[0] for row in cursor]


def main(role: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    server = ThreadingHTTPServer(("", 8000), Web if role == "web" else Webhook)
    if role == "webhook":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("/tls/tls.crt", "/tls/tls.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


main(sys.argv[1])
