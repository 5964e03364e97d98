"""Hosts in namespaces, and the router that joins them with the workstation."""

import subprocess
from pathlib import Path

ROUTER = "192.0.2.1"

hosts: dict[str, subprocess.Popen[bytes]] = {}
loaded_rules: dict[str, str] = {}


def shell(script: str, network: str | None = None, stdin: str = "") -> None:
    enter = ["nsenter", f"--net=/run/netns/{network}"] if network else []
    subprocess.run([*enter, "sh", "-ec", script], input=stdin, text=True, check=True)


def plug_in(network: str, address: str, route: str) -> None:
    port = network[:15]
    shell(
        f"""ip link add {port} up type veth peer name eth0 netns {network}
        ip address add {ROUTER} dev {port}; ip route replace {route} dev {port}""",
        "router",
    )
    shell(
        f"""ip link set lo up; ip link set eth0 up; ip address add {address} dev eth0
        ip route add default via {ROUTER} dev eth0 onlink""",
        network,
    )


def load_rules(network: str, chains: str) -> None:
    if loaded_rules.get(network) != chains:
        shell("nft -f -", network, f"table ip cloud\ndelete table ip cloud\ntable ip cloud {{\n{chains}\n}}\n")
        loaded_rules[network] = chains


def start_router() -> None:
    shell("mount -t tmpfs run /run; ip netns add router; ip netns attach workstation 1")
    shell("ip link set lo up; echo 1 > /proc/sys/net/ipv4/ip_forward", "router")
    plug_in("workstation", "198.51.100.2", "198.51.100.0/24")


def start_host(name: str, address: str, public_key: bytes, user_data: bytes) -> None:
    shell(f"ip netns add {name}")
    plug_in(name, address, address)
    Path(f"{name}.pub").write_bytes(public_key)
    Path(f"{name}.data").write_bytes(user_data)
    namespaces = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
    script = ["sh", "-e", str(Path(__file__).with_name("host.sh")), name]
    hosts[name] = subprocess.Popen(
        ["nsenter", f"--net=/run/netns/{name}", *namespaces, *script], stdin=subprocess.DEVNULL
    )
