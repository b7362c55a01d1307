"""A minimal client of the rig's API server."""

import http.client
import json
import os
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

Object = dict[str, Any]
Objects = dict[tuple[str, str], Object]  # by namespace and name
Address = tuple[str, int]

RIG = Path(os.environ["RIG"])
TLS = ssl.create_default_context(cafile=RIG / "certs/apiserver.crt")
TOKEN = (RIG / "token").read_text().strip()


def spawn(function: Callable[..., object], *args: object) -> None:
    threading.Thread(target=function, args=args, daemon=True).start()


def send(method: str, path: str, body: Object | None = None) -> http.client.HTTPSConnection:
    conn = http.client.HTTPSConnection("127.0.0.1", 6443, context=TLS)
    kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
    conn.request(method, path, json.dumps(body) if body else None, {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind})
    return conn


def write(method: str, path: str, body: Object) -> None:
    """Changes an object. Errors are only logged, because the object may have been deleted meanwhile."""
    with closing(send(method, path, body)) as conn:
        response = conn.getresponse()
        if response.status >= 300:
            print(method, path, json.load(response)["message"])


def key(obj: Object) -> tuple[str, str]:
    return obj["metadata"].get("namespace", ""), obj["metadata"]["name"]


def annotation(obj: Object, name: str) -> str:
    return str(obj["metadata"].get("annotations", {}).get(f"rig/{name}", ""))


def watch(path: str, on_event: Callable[[str, Object], None] | None = None) -> Objects:
    """Returns the objects at path, and keeps them up to date in the background."""
    objects: Objects = {}

    def follow() -> None:
        version = "0"
        while True:  # the server ends the watches of slow readers
            for line in send("GET", f"{path}?watch=1&resourceVersion={version}&timeoutSeconds=86400").getresponse():
                event = json.loads(line)
                kind, obj = event["type"], event["object"]
                if kind == "ERROR":
                    raise RuntimeError(f"watch {path}: {obj['message']}")
                version = obj["metadata"]["resourceVersion"]
                if kind == "DELETED":
                    objects.pop(key(obj), None)
                else:
                    objects[key(obj)] = obj
                if on_event:
                    on_event(kind, obj)

    spawn(follow)
    return objects


def endpoints(slices: Objects, namespace: str, service: str) -> dict[str, dict[str, int]]:
    """Returns the IP addresses of a Service's ready endpoints, each with its ports by name."""
    return {
        endpoint["addresses"][0]: {port["name"]: port["port"] for port in obj["ports"] or []}
        for (space, _), obj in list(slices.items())
        if space == namespace and obj["metadata"]["labels"].get("kubernetes.io/service-name") == service
        for endpoint in obj["endpoints"] or []
        if endpoint["conditions"].get("ready")
    }


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
