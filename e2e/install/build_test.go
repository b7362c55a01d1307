package install

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

var releaseFlag = flag.Bool("release", false, "build a release too, which takes minutes")

// buildRelease builds a release for this machine only, in dir.
func buildRelease(t *testing.T, dir string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), filepath.Join(root(t), "cmd", "noria", "deploy", "release.sh"), dir)
	cmd.Env = append(os.Environ(), "NFPM="+filepath.Join(root(t), ".tools", "nfpm"),
		"VERSION=v0.9.8", "COMMIT=0123456789abcdef", "DATE=2026-01-02T03:04:05Z", "PLATFORMS="+runtime.GOOS+"/"+runtime.GOARCH)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("release.sh: %v\n%s", err, out)
	}
}

// A release is reproducible, and has a working, versioned binary, licenses, packages, an SBOM and checksums.
func TestReleaseBuild(t *testing.T) {
	if !*releaseFlag {
		t.Skip("takes minutes: make release-check")
	}
	if runtime.GOOS != "linux" {
		testtier.Missing(t, "archives are made with GNU tar")
	}
	dirs := []string{filepath.Join(t.TempDir(), "one"), filepath.Join(t.TempDir(), "two")}
	for _, dir := range dirs {
		buildRelease(t, dir)
	}
	name := "noria_0.9.8_" + runtime.GOOS + "_" + runtime.GOARCH
	for _, file := range []string{name + ".tar.gz", name + ".deb", name + ".rpm", name + ".cdx.json", "SHA256SUMS"} {
		one, err := os.ReadFile(filepath.Join(dirs[0], file))
		if err != nil {
			t.Fatal(err)
		}
		two, err := os.ReadFile(filepath.Join(dirs[1], file))
		if err != nil || !bytes.Equal(one, two) {
			t.Errorf("%s is made another time and differs: %v", file, err)
		}
	}
	files := unpack(t, filepath.Join(dirs[0], name+".tar.gz"))
	for _, want := range []string{
		"LICENSE", "README.md", "CHANGELOG.md", "completions/noria.bash", "completions/noria.zsh",
		"completions/noria.fish", "noria.service", "grafana/noria.json", "prometheus/alerts.yml",
	} {
		if len(files[name+"/"+want]) == 0 {
			t.Errorf("the archive has no %s", want)
		}
	}
	unpacked := t.TempDir()
	mustRun(t, "tar", "-C", unpacked, "-xzf", filepath.Join(dirs[0], name+".tar.gz"))
	path := filepath.Join(unpacked, name, "noria")
	out, err := exec.CommandContext(t.Context(), path, "version", "--output", "json").Output()
	for _, want := range []string{`"version":"v0.9.8"`, `"commit":"0123456789abcdef"`, `"date":"2026-01-02T03:04:05Z"`} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("noria version says %s, %v, want %s", out, err, want)
		}
	}
	checkSBOM(t, filepath.Join(dirs[0], name+".cdx.json"))
	checkLicenses(t, path, string(files[name+"/THIRD_PARTY_LICENSES"]))
	t.Run("archive", func(t *testing.T) { smokeTest(t, path) })
	t.Run("deb", func(t *testing.T) { checkDeb(t, filepath.Join(dirs[0], name+".deb")) })
}

// checkLicenses checks that licenses covers every module in the binary at path.
func checkLicenses(t *testing.T, path, licenses string) {
	t.Helper()
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, module := range info.Deps {
		if !strings.Contains(licenses, "==> "+module.Path+"@"+module.Version+"/") {
			t.Errorf("THIRD_PARTY_LICENSES lacks %s", module.Path)
		}
	}
}

// checkDeb installs, runs and purges the package in a temporary root directory, so the host is unchanged.
func checkDeb(t *testing.T, deb string) {
	t.Helper()
	for _, tool := range []string{"dpkg", "systemd-sysusers", "systemd-tmpfiles"} {
		if _, err := exec.LookPath(tool); err != nil || os.Geteuid() != 0 {
			testtier.Missing(t, "installing the package needs root and %s", tool)
		}
	}
	dir := t.TempDir()
	write(t, filepath.Join(dir, "var/lib/dpkg/status"), "")
	dpkg := func(action, operand string) {
		mustRun(t, "dpkg", "--root="+dir, "--log="+os.DevNull, "--force-script-chrootless", "--force-depends", action, operand)
	}
	dpkg("--install", deb)
	for name, want := range map[string]string{
		"etc/passwd":                           "noria:",
		"usr/lib/systemd/system/noria.service": "\nExecStart=/usr/bin/noria serve --config /etc/noria/noria.yaml ",
	} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !strings.Contains(string(got), want) {
			t.Errorf("%s lacks %q: %v\n%s", name, want, err, got)
		}
	}
	binary, config := filepath.Join(dir, "usr/bin/noria"), filepath.Join(dir, "etc/noria/noria.yaml")
	mustRun(t, binary, "config", "check", config)
	smokeTest(t, binary)

	const edited = "# edited\n"
	write(t, config, edited)
	dpkg("--install", deb)
	if got, err := os.ReadFile(config); err != nil || string(got) != edited {
		t.Errorf("reinstalling replaced the configuration with %q: %v", got, err)
	}
	dpkg("--purge", "noria")
	for _, path := range []string{binary, config} {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("purging left %s: %v", path, err)
		}
	}
}

func mustRun(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
}

// A binary that "go install" builds from a Git URL works outside of a checkout, and reports its version.
func TestReleaseViaGoInstall(t *testing.T) {
	if !*releaseFlag {
		t.Skip("takes minutes: make release-check")
	}
	checkout := root(t)
	commit, err := exec.CommandContext(t.Context(), "git", "-C", checkout, "rev-parse", "HEAD").Output()
	if err != nil {
		testtier.Missing(t, "this is no checkout: %v", err)
	}
	dir, hash := t.TempDir(), strings.TrimSpace(string(commit))
	cmd := exec.CommandContext(t.Context(), "go", "install", "github.com/noriahq/noria/cmd/noria@"+hash)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOBIN="+dir, "GOFLAGS=-trimpath", "GOWORK=off", "GOPRIVATE=github.com/noriahq/noria",
		"GIT_ALLOW_PROTOCOL=file", "GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+checkout+".insteadOf",
		"GIT_CONFIG_VALUE_0=https://github.com/noriahq/noria", "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go install: %v\n%s", err, out)
	}
	path := filepath.Join(dir, "noria")
	if out, err := exec.CommandContext(t.Context(), path, "version").Output(); err != nil ||
		!strings.Contains(string(out), hash[:12]) || !strings.HasPrefix(string(out), "noria v") {
		t.Errorf("noria version says %s, %v, want commit %s", out, err, hash)
	}
	smokeTest(t, path)
}

// smokeTest checks that the binary enforces a limit across a cluster, from its own directory.
func smokeTest(t *testing.T, path string) {
	t.Helper()
	fleet := exec.CommandContext(t.Context(), path, "fleet", "--free-ports", "--output", "json")
	fleet.Dir, fleet.Stderr = filepath.Dir(path), os.Stderr
	out, err := fleet.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := fleet.Start(); err != nil {
		t.Fatal(err)
	}
	var output struct{ Nodes []struct{ GRPC string } }
	if err := json.NewDecoder(out).Decode(&output); err != nil || len(output.Nodes) != 3 {
		t.Errorf("the cluster says %+v, %v", output, err)
	}
	for i, n := range output.Nodes {
		check := exec.CommandContext(t.Context(), path, "check", "user:42", "quota 2", "--node", n.GRPC)
		out, _ := check.CombinedOutput()
		if check.ProcessState.ExitCode() != i/2 { // the third check is denied
			t.Errorf("check %d ends with %d, %s", i, check.ProcessState.ExitCode(), out)
		}
	}
	if err := errors.Join(fleet.Process.Signal(os.Interrupt), fleet.Wait()); err != nil {
		t.Errorf("the cluster exits with %v", err)
	}
}

func checkSBOM(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var bom struct {
		BOMFormat  string `json:"bomFormat"`
		Components []struct{ Name, Version, PURL string }
	}
	if err := json.Unmarshal(b, &bom); err != nil || bom.BOMFormat != "CycloneDX" {
		t.Fatalf("%s: %v, format %q", path, err, bom.BOMFormat)
	}
	for _, want := range []string{"std", "google.golang.org/grpc", "github.com/hashicorp/memberlist", "github.com/cespare/xxhash/v2"} {
		if !slices.ContainsFunc(bom.Components, func(c struct{ Name, Version, PURL string }) bool {
			return c.Name == want && c.Version != "" && strings.HasPrefix(c.PURL, "pkg:golang/")
		}) {
			t.Errorf("%s has no %s", path, want)
		}
	}
}

// unpack returns the files of an archive.
func unpack(t *testing.T, path string) map[string][]byte {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		if h.Uid != 0 || h.Uname != "" {
			t.Errorf("%s belongs to %d %s", h.Name, h.Uid, h.Uname)
		}
		if files[h.Name], err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
	}
}
