"""Runs a shell command under load. Fails if it fails, if a caller within its limits is not served, or if spend is forgotten.

Like an ingress controller, the load goes to the Service's ready endpoints as of up to a second ago. It never retries.
Callers r... stay within a rate, and callers d... within a daily quota. Callers q... have spent a quota of 1.
"""

import argparse
import http.client
import os
import random
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import api

RATE = 20  # requests per second
QUOTAS = 50  # spent before each step
SPENT = Path("spent")  # the callers of all steps so far, so that restoring outdated state is noticed


class Load:
    def __init__(self, args: argparse.Namespace) -> None:
        self.args, self.began = args, time.time()
        self.slices = api.watch(f"/apis/discovery.k8s.io/v1/namespaces/{args.namespace}/endpointslices")
        self.targets: list[api.Address] = []
        self.outcomes: list[str] = []
        self.wrong: list[str] = []
        self.forgotten: set[str] = set()
        self.longest = 0.0
        self.rejections: list[float] = []  # when the requests that --rejects-for tolerates began and ended

    def ready(self) -> list[api.Address]:
        return [(ip, ports["http"]) for ip, ports in api.endpoints(self.slices, self.args.namespace, self.args.service).items()]

    def request(self, caller: str) -> tuple[int, str]:
        """Returns the HTTP status, or 0 without a response, and a description."""
        if not (targets := self.targets):
            return 0, "no endpoint"
        began, (ip, port) = time.time(), random.choice(targets)
        try:
            with closing(http.client.HTTPConnection(ip, port, timeout=15)) as conn:
                conn.request("GET", "/orders/1", headers={"X-Api-Key": caller})
                response = conn.getresponse()
                self.longest = max(self.longest, time.time() - began)
                return response.status, f"{ip} {response.read()!r}"
        except (OSError, http.client.HTTPException) as error:
            return 0, f"{ip} {error!r}"

    def judge(self, caller: str, strict: bool = False) -> None:
        sent, elapsed, pods = api.now(), time.time() - self.began, min(len(self.targets), len(self.ready()))
        status, description = self.request(caller)
        if status == (429 if caller.startswith("q") else 200):
            self.outcomes.append("correct")
        elif status == 200:
            self.forgotten.add(caller)
        elif not strict and (min(pods, len(self.ready())) < self.args.quorum or elapsed < self.args.outage):
            self.outcomes.append("rejected without a quorum" if status else "unreachable")
        elif not strict and not status and self.args.abrupt:
            self.outcomes.append("unreachable")
        elif not strict and status in (429, 503) and self.args.rejects_for:
            self.outcomes.append("rejected")
            self.rejections += [elapsed, time.time() - self.began]
        else:
            self.wrong.append(f"{sent} (+{elapsed:.1f} s) {caller}: {status} {description}")

    def spend(self) -> list[str]:
        """Exhausts new quotas, and returns the callers of all exhausted ones."""
        callers = SPENT.read_text().split() if SPENT.exists() else []
        for caller in [f"q{len(callers) + i}" for i in range(QUOTAS)]:
            first, second = self.request(caller), self.request(caller)
            if (first[0], second[0]) != (200, 429):
                self.wrong.append(f"{api.now()} {caller}: {first} and {second}, expected 200 and 429")
            callers.append(caller)
        SPENT.write_text("\n".join(callers))
        return callers

    def run(self, spent: list[str]) -> int:
        """Sends requests until the command exits, and returns its exit status."""
        self.began = time.time()
        command = ["timeout", "--foreground", "600", "bash", "-euo", "pipefail", "-c", self.args.command]
        with ThreadPoolExecutor(300) as pool, subprocess.Popen(command, stdout=subprocess.DEVNULL) as step:
            requests = []
            while step.poll() is None:
                self.targets = self.ready()
                for i in range(RATE):
                    caller = random.choice(spent) if spent and i % 3 == 0 else f"{'rd'[i % 2]}{random.randrange(2000)}"
                    requests.append(pool.submit(self.judge, caller))
                    time.sleep(1 / RATE)
            for request in requests:
                request.result()
        self.targets = self.ready()
        return step.returncode


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("namespace", "service", "title", "command"):
        parser.add_argument(name)
    parser.add_argument("--quorum", type=int, default=0, help="requests may fail while fewer pods are ready")
    parser.add_argument("--outage", type=int, default=0, help="the step destroys the quorum: requests may fail for this many seconds")
    parser.add_argument("--rejects-for", type=int, default=0, help="a host fails: all rejections must fall within this many seconds")
    parser.add_argument("--abrupt", action="store_true", help="a pod stops while it is still an endpoint: connections may fail")
    parser.add_argument("--forgets", action="store_true", help="the step destroys both copies of some buckets")
    parser.add_argument("--unlimited", action="store_true", help="the service has no limits before the step")
    args = parser.parse_args()
    load = Load(args)
    while not load.ready() and time.time() < load.began + 10:
        time.sleep(0.1)
    load.targets = load.ready()
    spent = [] if args.unlimited else load.spend()
    status = load.run(spent)
    for caller in (spent or load.spend()) + [f"d{i}" for i in range(QUOTAS)]:
        load.judge(caller, strict=True)
    rejected_for = max(load.rejections, default=0) - min(load.rejections, default=0)
    passed = not status and not load.wrong and rejected_for <= args.rejects_for and (args.forgets or not load.forgotten)
    counts = ", ".join(f"{count} {outcome}" for outcome, count in Counter(load.outcomes).items())
    print(
        f"{'ok  ' if passed else 'FAIL'} {args.namespace}: {args.title}: exit status {status} after {time.time() - load.began:.0f} s;",
        f"{counts}, {len(load.wrong)} wrong; forgot {len(load.forgotten)} of {len(spent)} quotas;",
        *([f"rejected for {rejected_for:.1f} s;"] if args.rejects_for else []),
        f"slowest {load.longest:.1f} s; load average {os.getloadavg()[0]:.1f}",
    )
    for line in load.wrong[:3] + load.wrong[3:][-2:]:
        print("    ", line)
    return passed


if __name__ == "__main__":
    sys.exit(not main())
