#!/usr/bin/env bash
# release.sh [DIR] builds a release in DIR (default: dist): an archive and a CycloneDX SBOM per platform,
# checksums and release notes. "make release" runs it. Builds are reproducible for the same commit and
# Go version. Environment:
#
#   VERSION                 a version as Go modules have it, such as v0.1.0; the one that Go gives the commit by default
#   COMMIT, DATE            build metadata; the Makefile gets them from git
#   NFPM                    the absolute path of nfpm, which builds the deb and rpm packages; none are built without it
#   PLATFORMS               "linux/amd64 linux/arm64 darwin/amd64 darwin/arm64" by default
#   SOURCE_DATE_EPOCH       the time of all files, in seconds; DATE by default
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
dist=${1:-dist}
go=${GO:-go}
export CGO_ENABLED=0 GOWORK=off GOFLAGS=-buildvcs=false
epoch=${SOURCE_DATE_EPOCH:-$(date -u -d "${DATE:-@0}" +%s 2>/dev/null || date -u -j -f %Y-%m-%dT%H:%M:%SZ "$DATE" +%s)}

rm -rf "$dist"
mkdir -p "$dist"
dist=$(cd "$dist" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

stamps="-s -w -X main.stampVersion=${VERSION:-} -X main.stampCommit=${COMMIT:-} -X main.stampDate=${DATE:-}"

$go build -C cmd/noria/deploy/check -trimpath -o "$work/sbom" ./sbom

# The completions are the same on all platforms.
mkdir "$work/completions"
$go build -trimpath -ldflags "$stamps" -o "$work/own" ./cmd/noria
version=$("$work/own" --version)
version=${version#noria }
for shell in bash zsh fish; do
	"$work/own" completion "$shell" >"$work/completions/noria.$shell"
done

# Links lead to the pages as they are at this commit.
pages=https://github.com/noriahq/noria/blob/${COMMIT:-$version}
pages=${pages%-dirty}
notes=Unreleased
if grep -q "^## $version\b" CHANGELOG.md; then notes=$version; fi
sed -E "s|https://github.com/noriahq/noria/blob/main|$pages|" cmd/noria/deploy/release/README.md >"$work/README.md"
sed -E "s|\]\(([^):]+)\)|]($pages/\1)|g; s|^## $notes\b.*|## $version|" CHANGELOG.md >"$work/CHANGELOG.md"

# build_packages DIR ARCH builds the deb and rpm packages from the files of an archive.
build_packages() (
	cp -R cmd/noria/deploy/package "$1"
	cd "$1"
	# Packages install into /usr/bin, and need no installation steps in the unit's header.
	sed -n 's|/usr/local/bin/|/usr/bin/|; /^\[Unit\]/,$p' noria.service >package/noria.service
	chmod -R u=rwX,go=rX .
	find . -exec touch -d "@$epoch" {} +
	for format in deb rpm; do
		# The default file name of a prerelease has a tilde, which GitHub would replace.
		ARCH=$2 VERSION=$version SOURCE_DATE_EPOCH=$epoch "$NFPM" package --config package/nfpm.yaml --target "$dist/${1##*/}.$format"
	done
)

for platform in ${PLATFORMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}; do
	name=noria_${version#v}_${platform%/*}_${platform#*/}
	echo "building $name"
	mkdir "$work/$name"
	GOOS=${platform%/*} GOARCH=${platform#*/} $go build -trimpath -ldflags "$stamps" -o "$work/$name/noria" ./cmd/noria
	cp -R LICENSE "$work/README.md" "$work/CHANGELOG.md" "$work/completions" "$work/$name"
	cp cmd/noria/deploy/systemd/noria.service cmd/noria/deploy/systemd/noria.sysusers "$work/$name"
	install -D -m 0644 -t "$work/$name/grafana" cmd/noria/deploy/grafana/noria.json
	install -D -m 0644 -t "$work/$name/prometheus" cmd/noria/deploy/prometheus/alerts.yml
	GOOS=${platform%/*} GOARCH=${platform#*/} cmd/noria/deploy/licenses.sh >"$work/$name/THIRD_PARTY_LICENSES"
	find "$work/$name" -exec touch -h -d "@$epoch" {} +
	tar -C "$work" --sort=name --format=ustar --owner=0 --group=0 --numeric-owner --mtime="@$epoch" --mode=u+rwX,go+rX,go-w -cf - "$name" | gzip -n -9 >"$dist/$name.tar.gz"
	"$work/sbom" -version "$version" -date "${DATE:-}" "$work/$name/noria" >"$dist/$name.cdx.json"
	if [[ $platform == linux/* && -n ${NFPM:-} ]]; then build_packages "$work/$name" "${platform#*/}"; fi
done
(cd "$dist" && sha256sum -- * >"$work/sums" && mv "$work/sums" SHA256SUMS)
(cd "$dist" && sha256sum --quiet -c SHA256SUMS)

# The notes are this version's section of the changelog.
{
	printf 'Install it with `go install github.com/noriahq/noria/cmd/noria@%s`, or unpack an archive and run `./noria fleet --demo`.\n' "$version"
	awk -v heading="## $version" '/^## / { ours = $0 == heading; next } ours' "$work/CHANGELOG.md"
} >"$dist/NOTES.md"
ls -l "$dist"

if [[ ! $version =~ ^v[01]\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$ || $version =~ [0-9]{14}-[0-9a-f]{12}$ ]]; then
	echo "$version is not a release version. To prepare one: make release VERSION=v1.0.0"
	exit
fi
echo "To publish $version, with $dist/NOTES.md as its notes:"
echo
echo "  git tag -a $version -m 'Noria $version' ${COMMIT:-}"
echo "  git push origin $version"
