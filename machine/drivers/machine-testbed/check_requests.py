"""Checks the requests that the mocks have logged against the providers' published API descriptions.

Usage: check_requests.py REQUESTS HETZNER_OPENAPI DIGITALOCEAN_OPENAPI

AWS's descriptions come with botocore. This is stricter than a schema validator: a field that is not described is an
error, since providers ignore a misspelt one.
"""

import json
import re
import sys
from collections import Counter
from functools import cache
from pathlib import Path
from typing import Any, Iterator

import botocore.session
import yaml

TYPES = {"object": dict, "array": list, "string": str, "integer": int, "number": (int, float), "boolean": bool}
# A part of a description, and the file to which its references are relative.
Node = tuple[Any, Path]


@cache
def load(file: Path) -> Any:
    return json.loads(file.read_text()) if file.suffix == ".json" else yaml.load(file.read_text(), yaml.CSafeLoader)


def resolve(node: Any, file: Path) -> Node:
    while "$ref" in node:
        name, _, pointer = node["$ref"].partition("#")
        file = (file.parent / name).resolve() if name else file
        node = load(file)
        for key in pointer.split("/")[1:]:
            node = node[key]
    return node, file


def alternatives(nodes: list[Node]) -> Iterator[list[Node]]:
    """Each way to satisfy all of these schemas, as a list of schemas without combinations."""
    if not nodes:
        yield []
        return
    node, file = resolve(*nodes[0])
    for choice in [[it] for it in node.get("anyOf", node.get("oneOf", []))] or [[]]:
        for rest in alternatives([(it, file) for it in node.get("allOf", []) + choice] + nodes[1:]):
            yield [(node, file), *rest]


def check_value(value: Any, nodes: list[Node], at: str) -> list[str]:
    if not nodes:
        return [f"{at} is not described"]
    return min((list(check_plain(value, parts, at)) for parts in alternatives(nodes)), key=len)


def check_plain(value: Any, parts: list[Node], at: str) -> Iterator[str]:
    if value is None and any(part.get("nullable") for part, _ in parts):
        return
    for part, _ in parts:
        # Hetzner's text says that a key is an integer or a string, and its schema only the latter.
        if not isinstance(value, TYPES.get(part.get("type"), object)) and at != "body.ssh_keys[]":
            yield f"{at} is not of the type {part['type']}"
            return
        if part.get("readOnly") or part.get("deprecated"):
            yield f"{at} is read-only or deprecated"
        fits = value in part.get("enum", [value])
        if isinstance(value, str):
            fits &= bool(re.search(part.get("pattern", ""), value)) and len(value) <= part.get("maxLength", len(value))
        elif isinstance(value, int):
            fits &= part.get("minimum", value) <= value <= part.get("maximum", value)
        if not fits:
            yield f"{at} cannot be {value!r}"
        for key in part.get("required", []):
            # DigitalOcean's schema demands ports for ICMP, which its API has refused and its own client leaves out.
            if key not in value and (key, value.get("protocol")) != ("ports", "icmp"):
                yield f"{at}.{key} is missing"
    if isinstance(value, dict):
        for key, item in value.items():
            found = [(it.get("properties", {}).get(key, it.get("additionalProperties")), file) for it, file in parts]
            yield from check_value(item, [node for node in found if isinstance(node[0], dict)], f"{at}.{key}")
    elif isinstance(value, list):
        for item in value:
            yield from check_value(item, [(it["items"], file) for it, file in parts if "items" in it], f"{at}[]")


def typed(text: str) -> Any:
    return json.loads(text) if re.fullmatch("0|[1-9][0-9]*|true|false", text) else text


def has_form(template: str, path: str) -> bool:
    return bool(re.fullmatch(re.sub("{[^}]*}", "[^/]+", template), path))


def check_openapi(request: Any, path: str, file: Path) -> tuple[str, list[str]]:
    method, paths = request["method"].lower(), load(file)["paths"]
    templates = [it for it in paths if method in paths[it] and has_form(it, path)]
    if not templates:
        return f"{method} {path}", ["it is not described"]
    template = min(templates, key=lambda it: it.count("{"))
    operation, file = resolve(paths[template][method], file)
    errors = ["it is deprecated"] if operation.get("deprecated") else []
    parameters = [resolve(it, file) for it in operation.get("parameters", [])]
    for name, text in request["fields"].items():
        schemas = [(it["schema"], source) for it, source in parameters if it["name"] == name]
        errors += min((check_value(value, schemas, name) for value in (text, typed(text), [text])), key=len)
    if "requestBody" in operation:
        body, file = resolve(operation["requestBody"], file)
        errors += check_value(request["body"], [(body["content"]["application/json"]["schema"], file)], "body")
    elif request["body"]:
        errors.append("it takes no body")
    return f"{method} {template}", errors


@cache
def aws(service: str) -> Any:
    return botocore.session.get_session().get_service_model(service)


def wire_name(name: str, shape: Any) -> str:
    """As in EC2's query; EBS's headers are in lower case."""
    name = shape.serialization.get("queryName", shape.serialization.get("name", name))
    return name.lower() if "location" in shape.serialization else name[0].upper() + name[1:]


def check_shape(value: Any, shape: Any, at: str) -> Iterator[str]:
    if shape.type_name == "structure":
        members = {wire_name(*it): it[1] for it in shape.members.items()}
        required = [wire_name(name, shape.members[name]) for name in shape.required_members]
        yield from (f"{at}.{key} is missing" for key in required if key not in value)
        for key, item in value.items():
            where = f"{at}.{key}"
            yield from check_shape(item, members[key], where) if key in members else [f"{where} is not described"]
    elif shape.type_name == "list":
        for item in value.values() if isinstance(value, dict) else value:
            yield from check_shape(item, shape.member, f"{at}[]")
            # Filters are listed only in the text.
            if at == ".Filter" and f"<code>{item['Name'].split(':')[0]}" not in shape.documentation:
                yield f"the filter {item['Name']} is not described"
    # Tests make up instance types.
    elif shape.name != "InstanceType":
        kind = {"long": "integer", "blob": "string"}.get(shape.type_name, shape.type_name)
        names = {"min": "minimum", "max": "maxLength" if kind == "string" else "maximum"}
        schema = {names.get(key, key): limit for key, limit in shape.metadata.items()} | {"type": kind}
        yield from check_plain(value if kind == "string" else typed(str(value)), [(schema, Path())], at)


def check_ec2(request: Any) -> tuple[str, list[str]]:
    tree: dict[str, Any] = {}
    for name, value in request["fields"].items():
        *parents, last = name.split(".")
        node = tree
        for parent in parents:
            node = node.setdefault(parent, {})
        node[last] = value
    errors = [] if tree.pop("Version") == aws("ec2").api_version else ["it has another version"]
    operation = aws("ec2").operation_model(tree.pop("Action"))
    return operation.name, errors + list(check_shape(tree, operation.input_shape, ""))


def check_ebs(request: Any) -> tuple[str, list[str]]:
    for operation in map(aws("ebs").operation_model, aws("ebs").operation_names):
        template = operation.http["requestUri"]
        if operation.http["method"] == request["method"] and has_form(template, request["path"]):
            values = request["body"] or {}
            parts = zip(template.lower().split("/"), request["path"].split("/"))
            values |= {name.strip("{}"): value for name, value in parts if name.startswith("{")}
            is_parameter = re.compile("x-amz-(?!date|security-token|content-sha256)").match
            values |= {name: value for name, value in request["headers"].items() if is_parameter(name)}
            if payload := operation.input_shape.serialization.get("payload"):
                values[payload] = ""
            return operation.name, list(check_shape(values, operation.input_shape, ""))
    return request["path"], ["it is not described"]


def main(log: Path, hetzner: Path, digitalocean: Path) -> int:
    counts: Counter[str] = Counter()
    problems: set[str] = set()
    for request in map(json.loads, set(log.read_text().splitlines())):
        path = request["path"]
        if path.startswith("/v1/"):
            provider, (name, errors) = "Hetzner", check_openapi(request, path.removeprefix("/v1"), hetzner)
        elif path.startswith("/v2/"):
            provider, (name, errors) = "DigitalOcean", check_openapi(request, path, digitalocean)
        elif path.startswith("/snapshots"):
            provider, (name, errors) = "EBS", check_ebs(request)
        elif "Action" in request["fields"]:
            provider, (name, errors) = "EC2", check_ec2(request)
        else:
            continue
        counts[f"{provider}: {name}"] += 1
        problems.update(f"error: {provider}: {name}: {error}" for error in errors)
    print(*(f"{count:6} {name}" for name, count in sorted(counts.items())), *sorted(problems), sep="\n")
    print(f"{counts.total()} requests, {len(counts)} operations, {len(problems)} errors")
    return 1 if problems or not counts else 0


sys.exit(main(*map(Path, sys.argv[1:])) if len(sys.argv) == 4 else __doc__)
