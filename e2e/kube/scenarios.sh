#!/bin/bash
# scenarios.sh NAME[-ARGUMENT...] runs the function run_NAME in its own namespace, on its own Nodes.
# Steps are quoted because they run in a child of load.py, to which all functions and variables are exported.
# shellcheck disable=SC2016
set -aeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
repo=$here/../..
ns=$1-$$

k() { kubectl -n "$ns" "$@"; }
# step TITLE COMMAND [FLAG...] runs a command under load. See load.py for the flags.
step() { python3 -B "$here/load.py" "$ns" "$service" "$@" || failed=1; }
# field PATH prints a field of the workload's first pod.
field() { k get pods -l "$selector" -o "jsonpath={.items[0].$1}"; }
two_hosts() { k get pods -l "$selector" -o 'jsonpath={.items[0:2].spec.nodeName}'; }
noria() { sh noria-0/exec "$@"; }
# settle waits for the rollout, and until surplus pods are gone.
settle() {
	k rollout status "$workload" --timeout 300s >/dev/null
	local replicas
	replicas=$(k get "$workload" -o 'jsonpath={.spec.replicas}')
	await_pods "$replicas"
}
await_pods() {
	for _ in {1..120}; do
		sleep 1
		if [[ $(k get pods -l "$selector" -o name | wc -l) == "$1" ]]; then return; fi
	done
	echo "timed out, expected $1 pods" >&2
	return 1
}
roll() { k rollout restart "$workload"; settle; }
scale() { k scale "$workload" --replicas "$1" >/dev/null; settle; }
strategy() { k patch "$workload" -p "spec: {minReadySeconds: 0, strategy: $1}"; }
default_strategy() { strategy '{rollingUpdate: {maxSurge: 25%, maxUnavailable: 25%}}'; }
roll_by_quarters() { default_strategy; roll; }
# await COMMAND... waits until the command succeeds.
await() {
	for _ in {1..300}; do
		if "$@"; then return; fi
		sleep 0.5
	done
	echo "timed out: $*" >&2
	return 1
}
crashes() { grep " $ns .*CrashLoopBackOff" "$RIG/kubelet.log"; }
# expect PATTERN COMMAND... fails unless the command's output matches.
expect() {
	local output
	output=$("${@:2}" 2>&1) || true
	grep -qE "$1" <<<"$output" || { echo "FAIL $ns: ${*:2} printed \"$output\", expected $1" >&2; return 1; }
}

# create_cluster creates the namespace, with restricted Pod Security, and four Nodes in three zones.
create_cluster() {
	{
		echo "---
{apiVersion: v1, kind: Namespace, metadata: {name: $ns, labels: {pod-security.kubernetes.io/enforce: restricted},
  annotations: {scheduler.alpha.kubernetes.io/node-selector: pool=$ns}}}"
		for i in 1 2 3 4; do
			echo "---
{apiVersion: v1, kind: Node, metadata: {name: $ns-$i,
  labels: {pool: $ns, kubernetes.io/hostname: $ns-$i, topology.kubernetes.io/zone: zone-$((i % 3))}}}"
		done
	} | kubectl create -f -
	kubectl wait nodes -l "pool=$ns" --for condition=Ready --timeout 60s
	k create secret generic orders-noria --from-literal "secret=$(openssl rand -hex 32)"
}
delete_cluster() {
	k delete deployments,statefulsets --all --wait=false
	k delete pods --all --force
	kubectl delete nodes -l "pool=$ns"
}

# manifest REPLICAS prints the embedded example's manifest, with $without_noria and $annotations.
manifest() {
	sed -e "s/replicas: 3/replicas: $1/" -e "s/^\( *\)- {name: GOMEMLIMIT.*/&\n\1- {name: WITHOUT_NORIA, value: '${without_noria:-}'}/" \
		-e "s|^      labels: {app: orders}|&\n      annotations: {${annotations:-}}|" "$repo/transport/noria/examples/kubernetes/deploy.yaml"
}
install_example() {
	service=orders workload=deployment/orders selector=app=orders
	manifest "$1" | k apply -f - >/dev/null
	settle
}
blue_green() {
	manifest 3 | sed -e '/^---/,$d' -e 's/^  name: orders/&-green/; s/{app: orders}/{app: orders, color: green}/' | k apply -f -
	k rollout status deployment/orders-green
	k patch service orders -p 'spec: {selector: {color: green}}'
	k delete deployment/orders
	await_pods 3
}

upgrade() { helm -n "$ns" upgrade --install noria "$repo/cmd/noria/deploy/helm/noria" --reuse-values --values values.yaml "$@"; }
release() { upgrade "$@" >/dev/null; settle; }
install_chart() {
	without_noria=1 install_example 1
	service=noria-gateway workload=statefulset/noria selector=statefulset.kubernetes.io/pod-name
	cp "$here/testdata/values.yaml" .
	release "$@"
}
# drain_two drains two Nodes concurrently. The disruption budget makes them take turns.
drain_two() {
	two_hosts | xargs -P 2 -n 1 kubectl drain --pod-selector "$selector" --delete-emptydir-data --timeout 180s 2>drain.log
	settle
	kubectl uncordon -l "pool=$ns"
}
chart_lifecycle() {
	step "change a limit" 'sed -i s,100/m,200/m, values.yaml; release; sleep 10; expect 200/m noria limits'
	step "change the image" 'sed -i "s/tag: try/tag: next/" values.yaml; release'
	step "3, 5, 3" 'release --set replicas=5; release --set replicas=3'
	step "drain two Nodes" drain_two
}

run_adopt() {
	without_noria=1 install_example 3
	step "first release with Noria" 'install_example 3' --unlimited
}

run_chart() {
	install_chart --set state.enabled=false
	step "reject a bad policy" 'expect "pre-upgrade hooks failed" upgrade --set "config=limits: 7"'
	chart_lifecycle
	step "delete all pods" 'k delete pods -l $selector; settle' --quorum 2 --forgets
}

run_state() {
	install_chart --set state.enabled=true
	chart_lifecycle
	step "3, 0, 5" 'scale 0; scale 5' --quorum 1
	step "5, 3" 'scale 3'
	step "delete all pods" 'k delete pods -l $selector; settle' --quorum 2
	step "uninstall, install" 'helm -n $ns uninstall noria; await_pods 0; release --set state.enabled=true' --quorum 2
}

# page_file NAME prints a file that the budgets task shows.
page_file() { sed -n "/^# $1\$/,/^\`\`\`/p" "$repo/docs/tasks/budgets.md" | sed '$d'; }
ask() { page_file ask.sh | sed "s/127.0.0.1/$(field status.podIP)/" | sh -s "$1"; }
run_budgets() {
	page_file prices.yaml >prices.yaml
	page_file noria.yaml | sed s/127.0.0.1:9009/orders:8080/ >noria.yaml
	install_chart --set state.enabled=true --set-file 'config=noria.yaml,files.prices\.yaml=prices.yaml'
	noria api-keys create --id ann --org search >ann.key 2>keys.log
	noria api-keys create --id bob --org search >bob.key 2>keys.log
	expect '200 OK' ask ann
	expect '200 OK' ask bob
	expect '200 OK' ask ann
	noria limits grant credit --for identity.org=acme 50 --id invoice-17 &>grant.log
	local calls=0
	for replicas in 3 0 5 3 5; do
		scale $replicas
		((replicas > 0)) || continue
		expect 'team.*exceeded.*remaining \$0\.9997' ask bob
		# Each size spends more credit, so that retained volumes are outdated when they return.
		calls=$((calls + 1))
		noria api-keys create --id kim$calls --org acme --tier prepaid >kim.key 2>keys.log
		expect '200 OK' ask kim
		sleep 1
		expect "credit .*quota 50.10 .* [$]$((8 * calls)).000$calls " noria usage kim$calls
		echo "ok   $ns: $replicas pods have the API keys, the grant and the exact spend; load average $(cut -d' ' -f1 /proc/loadavg)"
	done
}

# page_block PAGE TEXT prints a task page's code block that contains TEXT, without prompts.
page_block() {
	awk -v text="$2" '
		/^```/ { if (inside && index(block, text)) { printf "%s", block; found = 1; exit } inside = !inside; block = ""; next }
		{ sub(/^\$ /, ""); block = block $0 "\n" }
		END { if (!found) { print FILENAME " has no block with " text > "/dev/stderr"; exit 1 } }' "$repo/docs/tasks/$1"
}
# follow PAGE TEXT runs that block in $ns, and replaces kubectl exec with the rig's stand-in.
follow() {
	page_block "$@" | sed -E 's#kubectl exec (\S+) -- noria#sh \1/exec#; s/(kubectl|helm) /&-n $ns /g' >block.sh
	timeout 300 bash -eo pipefail block.sh >>pages.log
}
expect_cluster() {
	settle
	expect 'ready, one of 3' sh "$RIG/$ns/noria-0/exec" status
	echo "ok   $ns: $1"
}
run_pages() {
	workload=statefulset/noria selector=statefulset.kubernetes.io/pod-name
	ln -s "$repo/cmd" cmd
	page_block kubernetes.md '# values.yaml' >values.yaml
	follow kubernetes.md 'helm install'
	expect_cluster "the chart with generated credentials"
	page_block kubernetes.md 'get secret' | grep '^kubectl' | sed 's/^kubectl/k/' | bash -eo pipefail
	expect '^[1-9]' wc -c api.token
	helm -n "$ns" uninstall noria >/dev/null
	await_pods 0
	k delete secret noria >/dev/null
	follow kubernetes.md secrets.sh
	follow kubernetes.md 'helm install'
	expect_cluster "the chart with per-pod certificates"
	rm -r secrets
	ns=default follow_manifests
}
follow_manifests() (
	trap '{ k delete -k cmd/noria/deploy/kubernetes; k delete pods --all --force; k delete secret noria; } &>/dev/null' EXIT
	follow operating.md secrets.sh
	expect_cluster "the plain manifests"
)

run_rollouts() {
	install_example 3
	step "rollout of 3" roll
	step "3, 12, 2, 12" 'scale 12; scale 2; scale 12'
	step "rollout of 12 by 25%" roll_by_quarters
	step "12 to 1" 'scale 1'
	step "rollout of 1, twice" 'roll; roll'
	scale 2
	step "force-delete 1 of 2" 'k delete pod --force "$(field metadata.name)" 2>&1; settle; sleep 5' --abrupt
	step "blue/green" 'scale 3; blue_green'
	workload=deployment/orders-green
	step "Recreate" 'strategy "{type: Recreate, rollingUpdate: null}"; roll' --quorum 2 --forgets
}

has_crashed() { (($(crashes | wc -l) >= $1)); }
# Three new pods crash three times each, while four old ones stay.
run_crashloop() {
	install_example 5
	default_strategy >/dev/null
	expects_crashes=1
	step "a release that crashes, and its rollback" 'k set env $workload CRASHES=1; await has_crashed 9; k rollout undo $workload; settle'
}

# is_midway succeeds once the second wave of new pods starts.
is_midway() { (($(k get pods -l "$selector" -o yaml | grep -c restartedAt:) > 6)); }
# lose_host loses a Node, and removes it with its pods 40 s later, as a cloud provider does.
lose_host() {
	kubectl annotate node "$1" rig/lost=true
	sleep 40
	kubectl delete node "$1"
	k delete pods --field-selector "spec.nodeName=$1" --force 2>&1
}
run_hostloss() {
	install_example 12
	default_strategy >/dev/null
	step "lose a host during a rollout of 12" \
		'k rollout restart $workload; await is_midway; lose_host $ns-2; settle' --abrupt --rejects-for 13
}

# run_rough kill|term [native|classic] stops pods with that signal, behind that kind of sidecar.
run_rough() {
	annotations="rig/stop: $1, rig/sidecar: '${2:-}'" install_example 3
	step "rollout of 3" 'roll; sleep 10'
	scale 8
	step "rollout of 8 by 25%" 'roll_by_quarters; sleep 10' --forgets
	step "8 to 3" 'scale 3; sleep 25' --forgets --outage 25
}

# The lost pods stay in DNS, so only the example's ForgetAfter restores the quorum: 90 s after gossip notices, which takes about 7 s.
run_lost() {
	install_example 3
	step "lose 2 of 3 hosts" 'kubectl annotate node $(two_hosts) rig/lost=true; sleep 115' --outage 105 --forgets
}

run_shell() { bash -a; }

IFS=- read -ra words <<<"$1"
declare -F "run_${words[0]}" >/dev/null || { echo "unknown scenario $1: see $here/README.md" >&2; exit 1; }
mkdir "$RIG/$ns"
cd "$RIG/$ns"
trap 'delete_cluster &>/dev/null' EXIT
create_cluster >/dev/null
failed=0
"run_${words[0]}" "${words[@]:1}"
if [[ -z ${expects_crashes:-} ]] && crashes; then failed=1; fi
exit $failed
