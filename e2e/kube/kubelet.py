"""A stand-in for the kubelets of all Nodes: pod lifecycle, probes and volume provisioning."""

import http.client
import shutil
import ssl
import subprocess
import threading
import time
from contextlib import closing, suppress

import api
import dns
from api import RIG, Object
from sandbox import Sandbox

TEARDOWN = 0.5  # seconds for which a deleted pod's address outlives its process
SYNC = 5  # seconds between volume updates, and between Node heartbeats
SIDECAR_DRAIN = 5  # seconds, like Istio's terminationDrainDuration
Process = subprocess.Popen[bytes]


class Pod:
    def __init__(self, obj: Object) -> None:
        self.obj, self.spec, self.uid = obj, obj["spec"], obj["metadata"]["uid"]
        self.sandbox, self.container = Sandbox(obj), self.spec["containers"][0]
        self.path = "/api/v1/namespaces/{}/pods/{}".format(*api.key(obj))
        self.deleted, self.grace = threading.Event(), self.spec["terminationGracePeriodSeconds"]
        self.ready, self.since, self.restarts = False, api.now(), 0
        self.lost = False  # with its host

    def log(self, text: str) -> None:
        print(api.now(), *api.key(self.obj), self.sandbox.ip, text)

    def run(self) -> None:
        self.sandbox.connect()
        sidecar = self.sandbox.start_sidecar() if api.annotation(self.obj, "sidecar") else None
        process = self.supervise()
        if sidecar and api.annotation(self.obj, "sidecar") == "classic":
            threading.Timer(SIDECAR_DRAIN, sidecar.kill).start()
        if process and not self.lost:
            self.terminate(process)
            time.sleep(TEARDOWN)
        self.sandbox.disconnect()  # first, so that a lost host sends no reset
        for remaining in filter(None, (process, sidecar)):
            remaining.kill()
            remaining.wait()
        if not self.lost:
            api.write("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def supervise(self) -> Process | None:
        """Follows the restart policy until the pod is deleted. Returns the process if it is still running."""
        while not self.deleted.is_set():
            try:
                self.sandbox.sync_volumes()
                process = self.sandbox.start()
            except KeyError as missing:
                self.log(f"waiting for {missing}")
                self.deleted.wait(1)
                continue
            self.report(False)
            api.spawn(self.probe, process, "startupProbe")
            api.spawn(self.refresh_volumes, process)
            while (code := process.poll()) is None:
                if self.deleted.wait(0.1):
                    return process
            if self.spec["restartPolicy"] == "Never":
                self.report(False, {"terminated": {"exitCode": code}}, "Failed" if code else "Succeeded")
                self.deleted.wait()
            else:
                self.report(False, {"waiting": {"reason": "CrashLoopBackOff"}})
                self.deleted.wait(min(300, 5 * 2**self.restarts) if self.restarts else 1)
                self.restarts += 1
        return None

    def refresh_volumes(self, process: Process) -> None:
        while not self.deleted.wait(SYNC) and process.poll() is None:
            with suppress(KeyError):  # a deleted source leaves its files in place
                self.sandbox.sync_volumes()

    def passes(self, probe: Object) -> bool:
        get, timeout = probe["httpGet"], probe["timeoutSeconds"]
        port = next((p["containerPort"] for p in self.container["ports"] if p.get("name") == get["port"]), get["port"])
        conn = http.client.HTTPConnection(self.sandbox.ip, port, timeout=timeout)
        if get["scheme"] == "HTTPS":  # the kubelet does not verify certificates either
            conn = http.client.HTTPSConnection(self.sandbox.ip, port, timeout=timeout, context=ssl._create_unverified_context())
        with closing(conn), suppress(OSError, http.client.HTTPException):
            conn.request("GET", get["path"])
            return conn.getresponse().status < 400
        return False

    def probe(self, process: Process, kind: str) -> None:
        probe, failures = self.container.get(kind), 0
        while probe and process.poll() is None and not self.deleted.is_set():
            began = time.time()
            failures = 0 if self.passes(probe) else failures + 1
            failed = failures >= probe["failureThreshold"]
            if kind == "readinessProbe":
                ready = not failures or (self.ready and not failed)
                if ready != self.ready and process.poll() is None:
                    self.report(ready)
            elif failed:
                self.log(f"{kind} failed")
                self.terminate(process)
            elif kind == "startupProbe" and not failures:
                api.spawn(self.probe, process, "livenessProbe")
                api.spawn(self.probe, process, "readinessProbe")
                return
            time.sleep(max(0, began + probe["periodSeconds"] - time.time()))

    def report(self, ready: bool, state: Object | None = None, phase: str = "Running") -> None:
        if ready != self.ready:
            self.ready, self.since = ready, api.now()
        self.log(f"ready={ready} {state or ''}")
        container = {"name": self.container["name"], "image": self.container["image"], "imageID": ""}
        status = {
            "phase": phase,
            "podIP": self.sandbox.ip,
            "conditions": [{"type": kind, "status": str(ready), "lastTransitionTime": self.since} for kind in ("Ready", "ContainersReady")],
            "containerStatuses": [container | {"ready": ready, "restartCount": self.restarts, "state": state or {"running": {}}}],
        }
        api.write("PATCH", self.path + "/status", {"metadata": {"uid": self.uid}, "status": status})

    def terminate(self, process: Process) -> None:
        """Runs preStop and sends SIGTERM. SIGKILL follows after the grace period, but at least 2 s later."""
        pause = min(self.grace, self.container.get("lifecycle", {}).get("preStop", {}).get("sleep", {}).get("seconds", 0))
        time.sleep(pause)
        self.log("stopping")
        if api.annotation(self.obj, "stop") != "kill":
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(max(2, self.grace - pause))
        process.kill()
        self.log(f"exited with {process.wait()}")


def on_pod(kind: str, obj: Object) -> None:
    meta = obj["metadata"]
    pod = pods.get(meta["uid"])
    if not pod and "nodeName" in obj["spec"] and obj["spec"]["nodeName"] not in lost_nodes:
        pod = pods[meta["uid"]] = Pod(obj)
        api.spawn(pod.run)
    if pod and not pod.deleted.is_set() and (kind == "DELETED" or "deletionTimestamp" in meta):
        pod.grace = meta.get("deletionGracePeriodSeconds", 0)
        pod.deleted.set()


def on_node(_: str, node: Object) -> None:
    if api.annotation(node, "lost"):
        lost_nodes.add(node["metadata"]["name"])
    for pod in list(pods.values()):
        if pod.spec["nodeName"] in lost_nodes:
            pod.lost = True
            pod.deleted.set()


def on_claim(kind: str, claim: Object) -> None:
    """Gives each claim a directory that any Node can mount, and deletes it with the claim."""
    meta, path = claim["metadata"], RIG.joinpath(*api.key(claim))
    if kind == "ADDED":
        spec = {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "hostPath": {"path": str(path)},
            "claimRef": {field: meta[field] for field in ("namespace", "name", "uid")},
        }
        api.write("POST", "/api/v1/persistentvolumes", {"metadata": {"name": "pv-" + meta["uid"]}, "spec": spec})
    elif kind == "DELETED":
        shutil.rmtree(path, ignore_errors=True)


def heartbeat(node: str) -> None:
    capacity = {"cpu": "16", "memory": "64Gi", "pods": "110"}
    ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": api.now()}
    api.write("PATCH", f"/api/v1/nodes/{node}/status", {"status": {"capacity": capacity, "allocatable": capacity, "conditions": [ready]}})


if __name__ == "__main__":
    pods: dict[str, Pod] = {}  # by UID
    lost_nodes: set[str] = set()  # they start no pods
    nodes = api.watch("/api/v1/nodes", on_node)
    api.watch("/api/v1/persistentvolumeclaims", on_claim)
    api.watch("/api/v1/pods", on_pod)
    api.spawn(dns.serve)
    while True:
        for (_, name), node in list(nodes.items()):
            if not api.annotation(node, "lost"):
                api.spawn(heartbeat, name)
        time.sleep(SYNC)
