"""Swarm, nodes, secrets, configs and services through Docker's SDK. Arguments: manager's address, worker's socket."""

import sys
import time
import unittest

import docker
from docker.errors import APIError, NotFound
from docker.types import ConfigReference, EndpointSpec, SecretReference

address, socket = sys.argv[1:]
manager = docker.from_env(version="auto")
worker = docker.DockerClient("unix://" + socket, version="auto")
check = unittest.TestCase()


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def running(service):
    tasks = service.tasks({"desired-state": "running"})
    return [task["Spec"]["ForceUpdate"] for task in tasks if task["Status"]["State"] == "running"]


own_id = manager.swarm.init(advertise_addr=address, snapshot_interval=5000)
check.assertEqual(manager.swarm.attrs["Spec"]["Raft"]["SnapshotInterval"], 5000)
worker.swarm.join([address + ":2377"], manager.swarm.attrs["JoinTokens"]["Worker"])
check.assertTrue(manager.nodes.get(own_id).attrs["ManagerStatus"]["Leader"])

[node] = manager.nodes.list(filters={"role": "worker"})
spec = {"Availability": "active", "Role": "worker", "Labels": {"disk": "ssd"}}
node.update(spec)
check.assertRaisesRegex(APIError, "out of sequence", node.update, spec)
check.assertEqual(manager.nodes.get(node.id).attrs["Spec"], spec)

secret = manager.secrets.create(name="key", data="pässword\n")
config = manager.configs.create(name="conf", data=b"debug\n")
check.assertNotIn("Data", manager.secrets.get("key").attrs["Spec"])
network = manager.networks.create("net", driver="overlay")
service = manager.services.create(
    "busybox",
    ["sh", "-c", "cat /run/secrets/key /conf; exec sleep 999"],
    name="web",
    stop_signal="KILL",
    constraints=["node.labels.disk==ssd"],
    networks=["net"],
    endpoint_spec=EndpointSpec(ports={8080: 80}),
    secrets=[SecretReference(secret.id, "key")],
    configs=[ConfigReference(config.id, "conf")],
)
until(lambda: b"".join(service.logs(stdout=True)).decode() == "pässword\ndebug\n")
check.assertEqual([task["NodeID"] for task in service.tasks()], [node.id])
service.force_update()
until(lambda: running(service) == [1])
service.reload()
service.scale(2)
until(lambda: running(service) == [1, 1])

check.assertRaisesRegex(APIError, "in use", secret.remove)
for thing in (service, secret, config, network):
    thing.remove()
for thing in (service, secret, config):
    check.assertRaises(NotFound, thing.reload)
until(lambda: not worker.containers.list(all=True, sparse=True))
check.assertTrue(worker.swarm.leave() and manager.swarm.leave(force=True))
