"""Serves the git repositories of the current directory on loopback, and prints the port.

A path is /MODE/REPOSITORY. Modes: v2, v0, dumb, private (needs the token `sesame`), cut (ends a pack early), and
to-HOST (redirects to `private` there). The same port speaks git://. Arguments: a port, and for TLS a certificate and key.
"""

import base64
import http.server
import os
import socket
import ssl
import subprocess
import sys

AUTHORIZATION = "Basic " + base64.b64encode(b"x-access-token:sesame").decode()


class Handler(http.server.SimpleHTTPRequestHandler):
    def handle(self) -> None:
        if isinstance(self.request, ssl.SSLSocket) or self.request.recv(1, socket.MSG_PEEK) != b"0":
            super().handle()
            return
        daemon = ["git", "daemon", "--inetd", "--export-all", "--log-destination=none", f"--base-path={os.getcwd()}"]
        subprocess.run(daemon, stdin=self.request, stdout=self.request)

    def do_GET(self) -> None:
        _, mode, self.path = self.path.split("/", 2)
        if mode == "dumb":
            super().do_GET()
        elif mode.startswith("to-"):
            self.answer(301, "Location", f"http://{mode[3:]}:{server.server_port}/private/{self.path}", b"")
        elif mode == "private" and self.headers["Authorization"] != AUTHORIZATION:
            self.answer(401, "Content-Type", "text/plain", b"members only")
        else:
            self.upload_pack(mode)

    do_POST = do_GET

    def upload_pack(self, mode: str) -> None:
        command = ["git", "upload-pack", "--stateless-rpc", self.path.split("/")[0]]
        env = {**os.environ, "GIT_PROTOCOL": "" if mode == "v0" else self.headers.get("Git-Protocol", "")}
        if self.command == "GET":
            refs = subprocess.check_output([*command, "--advertise-refs"], env=env)
            kind, body = "advertisement", b"001e# service=git-upload-pack\n0000" + refs
        else:
            request = self.rfile.read(int(self.headers["Content-Length"]))
            kind, body = "result", subprocess.run(command, input=request, env=env, capture_output=True).stdout
        if mode == "cut" and b"PACK" in body:
            body = body[:-100]
        self.answer(200, "Content-Type", f"application/x-git-upload-pack-{kind}", body)

    def answer(self, status: int, header: str, value: str, body: bytes) -> None:
        self.send_response(status)
        self.send_header(header, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
if sys.argv[2:]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(sys.argv[2], sys.argv[3])
    server.socket = tls.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
