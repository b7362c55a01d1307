#!/bin/bash
# run.sh SCENARIO... starts a Kubernetes control plane and runs scenarios.sh on it. See README.md.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)

build() {
	cd "$here/../.."
	mkdir "$RIG/images" "$RIG/src"
	# All callers of load.py share one address, so the example loses its address limit.
	sed -e 's/, config())/, verbose(config()))/' -e 's/Key: caller}/Key: caller, Tiers: tiers, Tier: tierOf}/' \
		-e 's/:= handler(fleet)/:= handler(crashing(fleet))/' -e '/Name: "address"/d' \
		transport/noria/examples/kubernetes/main.go >"$RIG/src/main.go"
	grep -q 'verbose(' "$RIG/src/main.go" && grep -q tierOf "$RIG/src/main.go" && grep -q 'crashing(' "$RIG/src/main.go" &&
		! grep -q 'Key: address' "$RIG/src/main.go" ||
		{ echo 'the example has changed: update the sed command in run.sh' >&2; exit 1; }
	# The overlay puts it beside switches.go, which imports an internal package.
	printf '{"Replace": {"e2e/kube/testdata/main.go": "%s"}}' "$RIG/src/main.go" >"$RIG/src/overlay.json"
	"${GO:-go}" build -overlay "$RIG/src/overlay.json" -o "$RIG/images/orders" ./e2e/kube/testdata
	"${GO:-go}" build -o "$RIG/images/noria" ./cmd/noria
	"${GO:-go}" build -o "$RIG/images/sidecar" "$here/testdata/sidecar"
}

start_control_plane() {
	cd "$RIG"
	mkdir -p /run/netns etcd
	mount -t tmpfs none /run/netns
	mount -t tmpfs none etcd
	ip link set lo up
	ip link add br0 address 02:00:00:00:00:01 up type bridge
	ip addr add 10.244.0.1/16 dev br0
	openssl genrsa -out accounts.key 2048
	openssl rand -hex 16 >token
	echo "$(<token),admin,1,system:masters" >tokens.csv
	install -m 600 /dev/stdin "$KUBECONFIG" <<-EOF
		current-context: rig
		clusters: [{name: rig, cluster: {server: "https://127.0.0.1:6443", certificate-authority: certs/apiserver.crt}}]
		users: [{name: rig, user: {token: "$(<token)"}}]
		contexts: [{name: rig, context: {cluster: rig, user: rig}}]
	EOF
	setsid etcd --data-dir etcd/data --log-level warn &>etcd.log &
	setsid kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 10.244.0.1 --cert-dir certs \
		--feature-gates WatchList=false,PodTopologyLabelsAdmission=true --enable-admission-plugins PodNodeSelector \
		--token-auth-file tokens.csv --service-cluster-ip-range 10.96.0.0/16 --service-account-issuer https://kubernetes.default.svc \
		--service-account-key-file accounts.key --service-account-signing-key-file accounts.key &>apiserver.log &
	timeout 180 bash -c 'until kubectl get --raw /readyz &>/dev/null; do sleep 1; done' ||
		{ echo "the API server did not start: see $RIG/apiserver.log" >&2; exit 1; }
	setsid kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
		--service-account-private-key-file accounts.key --flex-volume-plugin-dir flex &>controllers.log &
	# A pod can miss the binding of its claim, and would then wait five minutes for the next attempt.
	setsid kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --pod-max-in-unschedulable-pods-duration 5s &>scheduler.log &
	setsid python3 -uB "$here/kubelet.py" &>kubelet.log &
}

# The script restarts itself as process 1 of new namespaces, so nothing has a route out, and everything exits with it.
if [[ ${1:-} != --isolated ]]; then
	((EUID == 0)) || { echo "run this as root: it creates network namespaces" >&2; exit 1; }
	for tool in etcd kube-apiserver kube-controller-manager kube-scheduler kubectl helm python3 ip nft openssl curl; do
		command -v $tool >/dev/null || { echo "$tool is not in PATH: see $here/README.md" >&2; exit 1; }
	done
	umask 022
	RIG=$(mktemp -d)
	echo "logs are in $RIG"
	build
	exec env -i PATH="$PATH" HOME="$RIG" RIG="$RIG" KUBECONFIG="$RIG/kubeconfig" \
		unshare --net --pid --mount-proc --kill-child "$here/run.sh" --isolated "$@"
fi
trap 'exit 130' INT TERM
start_control_plane
failed=()
for scenario in "${@:2}"; do
	"$here/scenarios.sh" "$scenario" || failed+=("$scenario")
done
rm -r images
((${#failed[@]} == 0)) || { echo "failed scenarios: ${failed[*]}" >&2; exit 1; }
