"""A stand-in for CoreDNS. There is no kube-proxy, so every Service resolves to its ready pods, as if it were headless."""

import socket
import struct
import time

import api

ADDRESS = "10.244.0.1"
TTL = 5  # seconds for which results are cached, including empty ones
FOUND, NXDOMAIN = 0x8580, 0x8583  # header flags
TYPE_A = b"\0\1"


def question(query: bytes) -> tuple[str, int]:
    """Returns the queried name and the offset of its record type."""
    labels, at = [], 12
    while size := query[at]:
        labels.append(query[at + 1 : at + 1 + size].decode().lower())
        at += size + 1
    return ".".join(labels), at + 1


def serve() -> None:
    slices = api.watch("/apis/discovery.k8s.io/v1/endpointslices")
    cache: dict[str, tuple[float, list[str]]] = {}
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((ADDRESS, 53))
    while True:
        query, client = server.recvfrom(1500)
        name, at = question(query)
        expires, found = cache.get(name, (0, []))
        match name.split("."):
            case [service, namespace, "svc", "cluster", "local"] if time.time() >= expires:
                found = list(api.endpoints(slices, namespace, service))
                cache[name] = time.time() + TTL, found
        records = found if query[at : at + 2] == TYPE_A else []
        header = query[:2] + struct.pack(">5H", FOUND if found else NXDOMAIN, 1, len(records), 0, 0)
        body = b"".join(struct.pack(">3HIH", 0xC00C, 1, 1, TTL, 4) + socket.inet_aton(ip) for ip in records)
        server.sendto(header + query[12 : at + 4] + body, client)
