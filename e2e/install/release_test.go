package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// compiler replaces Go. The binaries that it builds only print their version, and link no modules.
const compiler = `#!/bin/bash
case $1 in
list) exit ;;
env) pwd; exit ;;
esac
version=$(grep -o 'stampVersion=[^ ]*' <<<"$*")
while [[ $1 != -o ]]; do shift; done
printf '#!/bin/bash\necho "noria %s"\n' "${version#*=}" >"$2"
chmod +x "$2"
`

// The README in the archive of a release begins with a command that runs the binary. The archive's
// pages link to the released commit. The script prints release notes and the commands to set the
// tag. "make release-check" tests the binaries.
func TestReleaseArchive(t *testing.T) {
	testtier.Long(t)
	if runtime.GOOS != "linux" {
		testtier.Missing(t, "archives are made with GNU tar")
	}
	output, files := release(t, "v0.1.0")
	for _, want := range []string{"git tag -a v0.1.0 -m 'Noria v0.1.0' 0123456789abcdef\n", "git push origin v0.1.0\n"} {
		if !strings.Contains(output, want) {
			t.Errorf("release.sh does not say %q:\n%s", want, output)
		}
	}
	if readme := files["README.md"]; !regexp.MustCompile("^# Noria\n[^#]*```sh\n\\./noria fleet --demo\n").MatchString(readme) ||
		strings.Contains(readme, "make ") {
		t.Errorf("the archive's README does not begin with its binary:\n%s", readme)
	}
	for name, want := range map[string]string{"README.md": "docs/tasks/operating.md", "CHANGELOG.md": "docs/reference/limits.md"} {
		if !strings.Contains(files[name], "](https://github.com/noriahq/noria/blob/0123456789abcdef/"+want+")") {
			t.Errorf("%s does not link to %s at its commit:\n%s", name, want, files[name])
		}
		if m := regexp.MustCompile(`\]\(([^h][^)]*|[^)]*/main/[^)]*)\)`).FindString(files[name]); m != "" {
			t.Errorf("%s has the link %s", name, m)
		}
	}
	if !strings.Contains(files["CHANGELOG.md"], "\n## v0.1.0\n") || strings.Contains(files["CHANGELOG.md"], "## Unreleased") {
		t.Errorf("the changelog does not name the release:\n%.500s", files["CHANGELOG.md"])
	}
	if notes := files["NOTES.md"]; !strings.Contains(notes, "/cmd/noria@v0.1.0`") || strings.Count(notes, "\n") < 5 ||
		strings.Contains(notes, "\n## ") {
		t.Errorf("the notes are\n%s", notes)
	}
}

// A version that is not valid for Go modules can be released too, but the script proposes no tag for it.
func TestReleaseWithoutTag(t *testing.T) {
	testtier.Long(t)
	if runtime.GOOS != "linux" {
		testtier.Missing(t, "archives are made with GNU tar")
	}
	for _, version := range []string{"v2.0.0", "v0.0.0-20260102030405-0123456789ab", "v0.1.0+dirty", "nightly"} {
		if output, _ := release(t, version); strings.Contains(output, "git tag") ||
			!strings.Contains(output, "make release VERSION=v1.0.0") {
			t.Errorf("release.sh says of %s:\n%s", version, output)
		}
	}
}

// release runs release.sh. It returns its output, and the pages in the archive and beside it.
func release(t *testing.T, version string) (output string, files map[string]string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "my releases")
	write(t, filepath.Join(dir, "go"), compiler)
	if err := os.Chmod(filepath.Join(dir, "go"), 0o755); err != nil {
		t.Fatal(err)
	}
	run := func(env []string, name string, args ...string) string {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s %q: %v\n%s", name, args, err, out)
		}
		return string(out)
	}
	output = run([]string{
		"PATH=" + dir + string(os.PathListSeparator) + os.Getenv("PATH"), "PLATFORMS=linux/amd64",
		"VERSION=" + version, "COMMIT=0123456789abcdef", "DATE=2026-01-02T03:04:05Z",
	}, filepath.Join(root(t), "cmd", "noria", "deploy", "release.sh"), filepath.Join(dir, "dist"))
	run(nil, "tar", "-xzf", "dist/noria_"+strings.TrimPrefix(version, "v")+"_linux_amd64.tar.gz", "--strip-components=1")
	files = map[string]string{}
	for _, name := range []string{"README.md", "CHANGELOG.md", "dist/NOTES.md"} {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		files[filepath.Base(name)] = string(b)
	}
	return output, files
}
