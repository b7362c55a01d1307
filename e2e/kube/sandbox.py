"""A stand-in for the container runtime: a pod's network, volumes and process."""

import base64
import ipaddress
import os
import re
import shlex
import shutil
import subprocess
import time
from pathlib import Path

import api
import dns
from api import RIG, Object

addresses = ipaddress.ip_network("10.244.128.0/17").hosts()
secrets, configmaps = api.watch("/api/v1/secrets"), api.watch("/api/v1/configmaps")


def sh(*lines: str) -> None:
    subprocess.run(["sh", "-ec", "\n".join(lines)], check=True)


def expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda m: env.get(m[1], m[0]), text)


def project(directory: Path, files: dict[str, bytes], mode: int, group: int) -> None:
    """Replaces the files of a ConfigMap or Secret atomically, by swapping the ..data link as the kubelet does."""
    version = directory / f"..{time.time_ns()}"
    version.mkdir()
    for name, content in files.items():
        (version / name).write_bytes(content)
        (version / name).chmod(mode)
        os.chown(version / name, 0, group)
    (directory / "..next").symlink_to(version.name)
    (directory / "..next").rename(directory / "..data")
    for name in files.keys() - os.listdir(directory):
        (directory / name).symlink_to(f"..data/{name}")


class Sandbox:
    def __init__(self, pod: Object) -> None:
        self.meta, self.spec, self.container = pod["metadata"], pod["spec"], pod["spec"]["containers"][0]
        self.namespace, self.name = api.key(pod)
        self.ip, self.link = str(next(addresses)), "p" + self.meta["uid"][:8]
        self.directory = RIG / self.namespace / self.name
        self.group = self.spec["securityContext"].get("fsGroup", 0)
        self.projected: dict[Path, dict[str, bytes]] = {}
        self.enter = ["nsenter", f"--net=/run/netns/{self.link}"]

    def connect(self) -> None:
        sh(
            f"ip netns add {self.link}",
            f"ip link add {self.link} up master br0 type veth peer name eth0 netns {self.link}",
            *(f"ip -n {self.link} {c}" for c in ("link set lo up", "link set eth0 up", f"addr add {self.ip}/16 dev eth0")),
        )

    def disconnect(self) -> None:
        sh(f"ip link del {self.link}", f"ip netns del {self.link}")

    def start_sidecar(self) -> subprocess.Popen[bytes]:
        sidecar = subprocess.Popen([*self.enter, RIG / "images/sidecar"], stdout=subprocess.PIPE, start_new_session=True)
        if not sidecar.stdout or not sidecar.stdout.readline():
            raise RuntimeError("the sidecar did not start: is nft installed?")
        return sidecar

    def read(self, kind: str, ref: Object) -> dict[str, bytes]:
        """Returns the data of a secret or configMap. Raises KeyError if it is required and missing."""
        store, key = secrets if kind == "secret" else configmaps, (self.namespace, ref.get("secretName") or ref["name"])
        obj = store.get(key, {}) if ref.get("optional") else store[key]
        data = {k: base64.b64decode(v) if kind == "secret" else v.encode() for k, v in obj.get("data", {}).items()}
        if "items" not in ref:
            return data
        return {item["path"]: data[item["key"]] for item in ref["items"] if item["key"] in data or not ref.get("optional")}

    def volume_path(self, name: str) -> Path:
        claim = next(v for v in self.spec["volumes"] if v["name"] == name).get("persistentVolumeClaim")
        return Path(self.directory.parent / claim["claimName"] if claim else self.directory / self.link / name)

    def sync_volumes(self) -> None:
        for volume in self.spec.get("volumes", []):
            directory = self.volume_path(volume["name"])
            directory.mkdir(parents=True, exist_ok=True)
            os.chown(directory, 0, self.group)
            directory.chmod(0o2777 if "emptyDir" in volume else 0o2775)
            for kind in volume.keys() & {"secret", "configMap", "projected"}:
                files: dict[str, bytes] = {}
                for source in volume[kind].get("sources", [volume]):
                    for source_kind in source.keys() & {"secret", "configMap"}:
                        files |= self.read(source_kind, source[source_kind])
                if self.projected.get(directory) != files:
                    self.projected[directory] = files
                    project(directory, files, volume[kind]["defaultMode"], self.group)

    def environment(self) -> dict[str, str]:
        fields = {f"metadata.labels['{k}']": v for k, v in self.meta["labels"].items()}
        fields |= {"metadata.name": self.name, "metadata.namespace": self.namespace}
        fields |= {"status.podIP": self.ip, "spec.nodeName": self.spec["nodeName"]}
        env = {"HOSTNAME": self.name, "HOME": "/", "GODEBUG": "netdns=go"}
        for variable in self.container.get("env", []):
            match variable.get("valueFrom"):
                case {"fieldRef": ref}:
                    env[variable["name"]] = fields.get(ref["fieldPath"], "")
                case {"secretKeyRef": ref}:
                    env[variable["name"]] = self.read("secret", ref).get(ref["key"], b"").decode()
                case _:
                    env[variable["name"]] = expand(variable.get("value", ""), env)
        return env

    def start(self) -> subprocess.Popen[bytes]:
        """Runs the binary that is named like the image, as the pod's user, in a read-only root."""
        program = self.container["image"].split("/")[-1].split(":")[0]
        root, env, context = self.directory / self.link / ".root", self.environment(), self.spec["securityContext"]
        mounts = [(Path(path), path, True) for path in ("/proc", "/lib", "/lib64") if os.path.exists(path)]
        mounts += [(self.volume_path(m["name"]), m["mountPath"], m.get("readOnly", False)) for m in self.container.get("volumeMounts", [])]
        for path in ["/etc", *(target for _, target, _ in mounts)]:
            os.makedirs(f"{root}{path}", exist_ok=True)
        search = f"{self.namespace}.svc.cluster.local svc.cluster.local cluster.local"
        (root / "etc/resolv.conf").write_text(f"nameserver {dns.ADDRESS}\nsearch {search}\noptions ndots:5\n")
        (root / program).touch()
        mounts = [(root, "", True), (RIG / "images" / program, f"/{program}", True), *mounts]
        user = f"--userspec={context.get('runAsUser', 0)}:{context.get('runAsGroup', 0)}"
        run = ["env", "-i", *(f"{k}={v}" for k, v in env.items()), shutil.which("chroot"), user, f"--groups={self.group}", root, f"/{program}"]
        commands: list[list[object]] = [["hostname", self.name]]
        commands += [["mount", "-o", "bind,ro" if readonly else "bind", source, f"{root}{target}"] for source, target, readonly in mounts]
        commands.append(["exec", *run])
        script = "\n".join(shlex.join(map(str, command)) for command in commands) + ' "$@"'
        launcher = self.directory / "exec"  # also stands in for kubectl exec
        launcher.write_text(shlex.join(["exec", *self.enter, "unshare", "--mount", "--uts", "sh", "-ec", script, program]) + ' "$@"')
        args = [expand(arg, env) for arg in self.container.get("command", [])[1:] + self.container.get("args", [])]
        with (self.directory / "log").open("a") as log:
            # Linux shares CPU time equally between sessions, which stand in for cgroups here.
            return subprocess.Popen(["sh", launcher, *args], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
