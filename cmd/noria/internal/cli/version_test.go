package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestVersionOf(t *testing.T) {
	info := &debug.BuildInfo{Main: debug.Module{Version: "v1.2.3"}, Settings: []debug.BuildSetting{
		{Key: "vcs.revision", Value: "abc"}, {Key: "vcs.modified", Value: "true"},
	}}
	oldest, newest := protocol.Supported()
	if got := versionOf(info, true); got.Version != "v1.2.3" || got.Commit != "abc" || !got.Modified ||
		got.Protocol != int(newest) || got.Oldest != int(oldest) {
		t.Errorf("version is %+v", got)
	}
	if got := versionOf(nil, false); got.Version != "v0.0.0-unknown" || got.Commit != "" || got.Go == "" {
		t.Errorf("version without information is %+v", got)
	}
	installed := &debug.BuildInfo{Main: debug.Module{Version: "v0.1.1-0.20260102030405-0123456789ab"}}
	if got := versionOf(installed, true); got.Version != installed.Main.Version || got.Commit != "0123456789ab" ||
		got.Date != "2026-01-02T03:04:05Z" {
		t.Errorf("version of \"go install\" is %+v", got)
	}
}

// The Makefile, Go and git archive agree on a commit's version.
func TestVersionScheme(t *testing.T) {
	testtier.Long(t)
	testtier.SkipUnderRace(t)
	t.Parallel()
	r := repository{t, t.TempDir()}
	r.write("go.mod", "module example.com/m\n\ngo 1.26\n")
	r.write("main.go", `package main

import (
	"runtime/debug"
)

func main() { info, _ := debug.ReadBuildInfo(); print(info.Main.Version) }
`)
	for from, to := range map[string]string{
		"../../../../Makefile": "Makefile", "../../../../.gitattributes": ".gitattributes", "../../version.go": "cmd/noria/version.go",
	} {
		b, err := os.ReadFile(from)
		if err != nil {
			t.Fatal(err)
		}
		r.write(to, string(b))
	}
	r.run("git", "init", "-q")
	for _, c := range []struct{ tag, want string }{
		{"", `v0\.0\.0-\d{14}-[0-9a-f]{12}`},
		{"v0.1.0-rc.1", `v0\.1\.0-rc\.1`},
		{"", `v0\.1\.0-rc\.1\.0\.\d{14}-[0-9a-f]{12}`},
		{"v0.1.9", `v0\.1\.9`},
		{"", `v0\.1\.10-0\.\d{14}-[0-9a-f]{12}`},
		{"v1", `v0\.1\.10-0\.\d{14}-[0-9a-f]{12}`}, // not a version in Go's format
	} {
		r.run("git", "add", "-A")
		r.run("git", "commit", "-q", "--allow-empty", "-m", "x")
		if c.tag != "" {
			r.run("git", "tag", c.tag)
		}
		stamped, archived := r.stamped(), r.archived()
		if got := r.built(); !regexp.MustCompile(`^`+c.want+`$`).MatchString(got) || stamped.Version != got || archived.Version != got {
			t.Errorf("after tag %q Go says %q, the Makefile %q, an archive %q; want %s",
				c.tag, got, stamped.Version, archived.Version, c.want)
		}
		if stamped.Commit != archived.Commit || len(stamped.Commit) != 40 || stamped.Date != archived.Date || stamped.Modified {
			t.Errorf("the Makefile says %+v, an archive %+v", stamped, archived)
		}
	}
	r.write("go.mod", "module example.com/m\n\ngo 1.26.0\n")
	if got, stamped := r.built(), r.stamped(); !strings.HasSuffix(got, "+dirty") || stamped.Version != got || !stamped.Modified {
		t.Errorf("in a checkout with changes Go says %q, the Makefile %+v", got, stamped)
	}
}

// A repository is a temporary Git repository with a small program.
type repository struct {
	t   *testing.T
	dir string
}

func (r repository) write(name, text string) {
	r.t.Helper()
	path := filepath.Join(r.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		r.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		r.t.Fatal(err)
	}
}

func (r repository) run(name string, args ...string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), name, args...)
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(), "GOFLAGS=", "GOWORK=off", "MAKEFLAGS=", "GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_SYSTEM=/dev/null",
		"GIT_AUTHOR_NAME=a", "GIT_AUTHOR_EMAIL=a@example.com", "GIT_COMMITTER_NAME=a",
		"GIT_COMMITTER_EMAIL=a@example.com", "TZ=America/New_York")
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}

// built returns the version that Go stamps.
func (r repository) built() string {
	r.t.Helper()
	binary := filepath.Join(r.t.TempDir(), "m")
	r.run("go", "build", "-buildvcs=true", "-o", binary, ".")
	return r.run(binary)
}

// stamped returns the version from "make build".
func (r repository) stamped() Version {
	r.t.Helper()
	stamps := map[string]string{}
	for _, m := range regexp.MustCompile(`-X main\.(\w+)=([^ ']*)`).FindAllStringSubmatch(r.run("env", "-u", "VERSION",
		"-u", "COMMIT", "-u", "DATE", "make", "-n", "build"), -1) {
		stamps[m[1]] = m[2]
	}
	return versionOf(nil, false).stamped(stamps["stampVersion"], stamps["stampCommit"], stamps["stampDate"])
}

// archived returns the version from a source archive.
func (r repository) archived() Version {
	r.t.Helper()
	source := r.run("bash", "-c", "git archive HEAD cmd/noria/version.go | tar -xO")
	m := regexp.MustCompile(`const archived = "(.*)"`).FindStringSubmatch(source)
	if m == nil {
		r.t.Fatal("version.go has no constant archived")
	}
	return versionOf(nil, false).fromArchive(m[1])
}
