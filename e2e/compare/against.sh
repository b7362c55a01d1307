#!/usr/bin/env bash
# Compares the benchmarks of this checkout with those of a commit:
#
#	e2e/compare/against.sh COMMIT PACKAGE BENCH [FILE...]
#	e2e/compare/against.sh af89e55 cluster 'Here/Check'
#
# The order of functions in a binary alone changes a benchmark by up to a tenth. So each side is linked in LAYOUTS random orders.
# The binaries run in turns for ROUNDS rounds, each benchmark for BENCH_TIME. The fastest run of each binary counts, because a shared
# machine only ever slows a run down. Each FILE is copied to the commit's tree, for a benchmark that the commit lacks.
set -euo pipefail
cd "$(dirname "$0")/../.."
if [[ $# -lt 3 ]]; then
	echo "usage: $0 COMMIT PACKAGE BENCH [FILE...]" >&2
	exit 2
fi
commit=$1 package=$2 bench=$3 layouts=${LAYOUTS:-8} rounds=${ROUNDS:-6} bench_time=${BENCH_TIME:-100ms}
shift 3
make --silent tool-benchstat

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/tree"
git archive "$commit" | tar -x -C "$dir/tree"
for file in "$@"; do cp "$file" "$dir/tree/$file"; done

# tree prints the folder of the side $1.
tree() { if [[ $1 == before ]]; then echo "$dir/tree"; else echo "$PWD"; fi; }

for layout in $(seq "$layouts"); do
	for side in before after; do
		go -C "$(tree $side)" test -c -vet=off -trimpath -buildvcs=false -ldflags "-randlayout=$layout" -o "$dir/$side.$layout" "./$package"
	done
done
for round in $(seq "$rounds"); do
	for layout in $(seq "$layouts"); do
		sides=(before after)
		(((round + layout) % 2)) || sides=(after before)
		for side in "${sides[@]}"; do
			binary=$dir/$side.$layout
			(cd "$(tree "$side")/$package" && "$binary" -test.run '^$' -test.bench "$bench" -test.benchtime "$bench_time") >>"$binary.txt" || {
				tail "$binary.txt" >&2
				exit 1
			}
		done
	done
done
for side in before after; do
	for runs in "$dir/$side".*.txt; do
		grep '^Benchmark.* ns/op' "$runs" | sort -k1,1 -k3,3g | awk '!seen[$1]++'
	done >"$dir/$side"
done
.tools/benchstat before="$dir/before" after="$dir/after"
