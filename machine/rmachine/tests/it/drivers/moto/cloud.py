"""EC2 for tests: moto's API on loopback, and a host for each of its instances.

Runs as the first process of new network, mount and PID namespaces, which are the workstation's, until its input ends.
A router joins the workstation and the hosts, and translates each public address to the private one. Each host drops what
its security groups do not allow.
"""

import itertools
import logging
import os
import sys
import threading
import traceback
from base64 import b64decode
from typing import Iterable, Iterator
from wsgiref.types import StartResponse, WSGIEnvironment

from hosts import hosts, load_rules, start_host, start_router
from moto.ec2.models import ec2_backends, elastic_network_interfaces
from moto.ec2.models.instances import Instance
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

ACCOUNT, REGION, PORT = "123456789012", "eu-central-1", 5000


def allowed(instance: Instance) -> Iterator[str]:
    for group in {*instance.security_groups, *instance.nics[0].group_set}:
        for rule in group.ingress_rules:
            yield f"ip saddr {rule.cidr_ipv4} {rule.ip_protocol} dport {rule.from_port}-{rule.to_port} accept"


def boot(instance: Instance) -> None:
    key = instance.ec2_backend.describe_key_pairs([instance.key_name])[0].material_public
    start_host(instance.id, instance.private_ip, key, b64decode(str(instance.user_data or "")))


def follow_moto() -> None:
    """A stopped instance keeps its host, and loses only its public address."""
    inbound, outbound = [], []
    for instance in ec2_backends[ACCOUNT][REGION].all_instances():
        if instance.state == "terminated":
            hosts[instance.id].kill()
            continue
        if instance.id not in hosts:
            boot(instance)
        rules = ["iifname != eth0 accept", "ct state established,related accept", *sorted(allowed(instance))]
        hook = "type filter hook prerouting priority -110; policy drop;"
        load_rules(instance.id, f"chain ingress_rules {{ {hook} {'; '.join(rules)}; }}")
        if instance.public_ip:
            inbound.append(f"ip daddr {instance.public_ip} dnat to {instance.private_ip};")
            outbound.append(f"ct status dnat ip saddr {instance.private_ip} snat to {instance.public_ip};")
    load_rules(
        "router",
        f"""chain inbound {{ type nat hook prerouting priority -100; {' '.join(inbound)} }}
        chain outbound {{ type nat hook postrouting priority 100; {' '.join(outbound)} }}""",
    )


def main() -> None:
    start_router()
    public = (f"203.0.113.{host}" for host in itertools.count(1))
    elastic_network_interfaces.random_public_ip = lambda: next(public)
    moto = DomainDispatcherApplication(create_backend_app)

    def application(request: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        response = list(moto(request, start_response))
        try:
            follow_moto()
        except Exception:
            # Ends the test at once: rmachine would retry a status 500 for minutes.
            traceback.print_exc()
            os._exit(1)
        return response

    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = make_server("127.0.0.1", PORT, application)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print("ready", flush=True)
    sys.stdin.read()


main()
