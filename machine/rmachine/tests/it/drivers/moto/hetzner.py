"""Just enough of Hetzner's API for a cluster on real hosts; `machine-testbed` has the mock that is strict about requests.

Runs as `cloud.py` does. Each host has a public card, on which its firewalls drop packets, and a private one as Hetzner's:
a /32 behind a gateway, with an MTU of 1450.
"""

import itertools
import json
import sys
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from hosts import hosts, load_rules, shell, start_host, start_router

DONE = {"id": 1, "status": "success"}
ids = itertools.count(2)
objects: dict[str, dict[int, Any]] = defaultdict(dict)
objects["locations"][1] = {"id": 1, "name": "fsn1", "network_zone": "eu-central"}
objects["server_types"][1] = {"id": 1, "name": "cx23", "prices": [{"location": "fsn1"}]}


def boot(server: Any) -> None:
    name, public = (f"{prefix}{server['id']}" for prefix in ("host", "203.0.113."))
    start_host(name, public, objects["ssh_keys"][server["ssh_keys"][0]]["public_key"].encode(), b"")
    server.update(status="running", public_net={"ipv4": {"ip": public}}, location=objects["locations"][1])
    if server["networks"]:
        attach(server)


def attach(server: Any) -> None:
    name, private = (f"{prefix}{server['id']}" for prefix in ("host", "172.16.0."))
    server["private_net"] = [{"ip": private}]
    shell(
        f"""ip link add {name} up mtu 1450 type veth peer name eth1 mtu 1450 netns {name}
        ip address add 172.16.0.1 dev {name}; ip route add {private} dev {name}""",
        "private",
    )
    shell(
        f"""ip link set eth1 up; ip address add {private} dev eth1
        ip route add 172.16.0.0/16 via 172.16.0.1 dev eth1 onlink""",
        name,
    )


def apply_firewalls(server: Any) -> None:
    rules = ["iifname != eth0 accept", "ct state established,related accept"]
    for applied in server["firewalls"]:
        for rule in objects["firewalls"][applied["firewall"]]["rules"]:
            match = f"{rule['protocol']} dport {rule['port']}" if "port" in rule else f"ip protocol {rule['protocol']}"
            rules += [f"ip saddr {source} {match} accept" for source in rule["source_ips"] if "." in source]
    hook = f"type filter hook prerouting priority -110; policy {'drop' if server['firewalls'] else 'accept'};"
    if server["status"] == "off":
        # The host keeps running, but nothing reaches it.
        rules = ["iifname lo accept", "drop"]
    load_rules(f"host{server['id']}", f"chain ingress_rules {{ {hook} {'; '.join(rules)}; }}")


def matches(item: Any, query: dict[str, str]) -> bool:
    key, _, value = query.get("label_selector", "").partition("=")
    return query.get("name", item["name"]) == item["name"] and (not value or item["labels"].get(key) == value)


def respond(method: str, path: list[str], query: dict[str, str], body: Any) -> Any:
    items, kind = objects[path[0]], path[0][:-1]
    match method, path[1:]:
        case "GET", []:
            return {path[0]: [item for item in items.values() if matches(item, query)]}
        case "GET", [number]:
            item = DONE if kind == "action" else items.get(int(number))
            return item and {kind: item}
        case "POST", []:
            body["id"] = next(ids)
            items[body["id"]] = body
            if kind == "server":
                boot(body)
        case "POST", [number, "actions", "set_rules"]:
            items[int(number)].update(body)
        case "POST", [number, "actions", "apply_to_resources"]:
            for target in body["apply_to"]:
                objects["servers"][target["server"]["id"]]["firewalls"].append({"firewall": int(number)})
        case "POST", [number, "actions", "attach_to_network"]:
            attach(items[int(number)])
        case "POST", [number, "actions", "poweron" | "poweroff" as action]:
            items[int(number)]["status"] = "running" if action == "poweron" else "off"
        case "DELETE", [number]:
            del items[int(number)]
            if kind == "server":
                hosts[f"host{number}"].kill()
        case _:
            return None
    for server in objects["servers"].values():
        apply_firewalls(server)
    return {kind: body, "action": DONE, "actions": [DONE]}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        url = urlsplit(self.path)
        body = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "null")
        result = respond(self.command, url.path.split("/")[1:], dict(parse_qsl(url.query)), body)
        if self.headers["authorization"] == "Bearer other" and url.path == "/networks":
            result = {"networks": []}
        self.send_response_only(200 if result else 404)
        self.end_headers()
        self.wfile.write(json.dumps(result or {"error": {"code": "not_found", "message": "not found"}}).encode())

    do_POST = do_DELETE = do_GET


start_router()
shell("ip netns add private")
shell("ip link set lo up; echo 1 > /proc/sys/net/ipv4/ip_forward", "private")
threading.Thread(target=HTTPServer(("127.0.0.1", 5000), Handler).serve_forever, daemon=True).start()
print("ready", flush=True)
sys.stdin.read()
