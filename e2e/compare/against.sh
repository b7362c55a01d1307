#!/usr/bin/env bash
# Compares the benchmarks of this checkout with those of a commit:
#
#	e2e/compare/against.sh COMMIT PACKAGE BENCH [FILE...]
#	e2e/compare/against.sh af89e55 cluster 'Here/Check'
#
# The order of functions in a binary alone changes a benchmark by up to a tenth. So each side is linked in LAYOUTS random orders,
# and the binaries run in turns, each benchmark for BENCH_TIME. Each FILE is a benchmark's source that is copied to the commit's tree,
# for a benchmark that the commit lacks.
set -euo pipefail
cd "$(dirname "$0")/../.."
if [[ $# -lt 3 ]]; then
	echo "usage: $0 COMMIT PACKAGE BENCH [FILE...]" >&2
	exit 2
fi
commit=$1 package=$2 bench=$3 layouts=${LAYOUTS:-10} bench_time=${BENCH_TIME:-300ms}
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
for layout in $(seq "$layouts"); do
	sides=(before after)
	((layout % 2)) || sides=(after before)
	for side in "${sides[@]}"; do
		(cd "$(tree "$side")/$package" && "$dir/$side.$layout" -test.run '^$' -test.bench "$bench" -test.benchtime "$bench_time") >>"$dir/$side" || {
			tail "$dir/$side" >&2
			exit 1
		}
	done
done
.tools/benchstat before="$dir/before" after="$dir/after"
