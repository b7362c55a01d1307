package settings

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/watch"
	"github.com/noriahq/noria/transport/rls"
)

// RLS configures Envoy's rate limit service and its rule directory.
type RLS struct {
	Dir    string   // "" for none
	Ignore []string // glob patterns

	Headers rls.Headers // the zero value for the default names
	Costs   string      // a value of rls.Config.Costs
}

func addRLS(in cli.Section, f *RLS) {
	dir := in.Add("rls-config", "config",
		"`DIR` of Envoy ratelimit YAML files, read recursively; enables the Envoy rate limit service on --grpc and --api",
		cli.Of(&f.Dir, "folder", "", cli.Text))
	dir.Annotations[cli.IsPath], dir.Annotations[workDirFallback] = []string{"true"}, []string{"true"}
	AddRLSIgnore(in, f)
	in.Add("rls-headers", "headers",
		"`NAMES` of the response headers that Envoy adds for the limit, remaining requests and seconds until reset; none disables them (default: RateLimit-Limit,RateLimit-Remaining,RateLimit-Reset)",
		cli.Of(&f.Headers, "names", "", ParseHeaders))
	in.Add("rls-costs", "costs",
		"`WHEN` Envoy reports a request's cost, relative to the response: before (rejected requests cost nothing), after (always charged in full) or auto (detected per request)",
		cli.Of(&f.Costs, "word", "auto", parseCosts))
}

// AddRLSIgnore defines --rls-ignore.
func AddRLSIgnore(in cli.Section, f *RLS) {
	in.Add("rls-ignore", "ignore",
		"file and directory `NAMES` to ignore in --rls-config, such as README.md, or .* for dotfiles; comma-separated or repeated",
		&cli.List{
			To: &f.Ignore, Parse: parseGlob, Kind: "names",
		})
}

func parseGlob(s string) (string, error) {
	if _, err := path.Match(s, ""); err != nil {
		return "", errors.New("expected a name or a glob pattern using *, ? or [ab]")
	}
	return s, nil
}

// Files returns a watcher that passes the rules and their hash to use. A directory without rules is
// probably the wrong one, and an error.
func (f *RLS) Files(use func(r *descriptors.Rules, hash uint64)) *watch.Files {
	return watch.NewTree(strict.MaxText, func(paths []string, contents [][]byte) error {
		files := make([]descriptors.File, len(paths))
		for i, path := range paths {
			files[i] = descriptors.File{Name: path, Text: contents[i], Optional: !f.isTopLevelYAML(path)}
		}
		read, err := descriptors.Parse(files...)
		if err != nil {
			return err
		}
		if len(read.Parts()) == 0 {
			return fmt.Errorf("%s contains no rule files", f.Dir)
		}
		use(read, hashFiles(paths, contents))
		return nil
	}, f.Dir, f.Ignore...)
}

// isTopLevelYAML selects the files that must contain rules. Others may be a README or belong to
// other programs.
func (f *RLS) isTopLevelYAML(path string) bool {
	return filepath.Dir(path) == filepath.Clean(f.Dir) &&
		slices.Contains([]string{".yaml", ".yml"}, filepath.Ext(path)) && !strings.HasPrefix(filepath.Base(path), ".")
}

// WithIgnoreHint suggests --rls-ignore if err concerns an unrelated file.
func WithIgnoreHint(err error) error {
	var ruleErr *descriptors.Error
	if errors.Is(err, descriptors.ErrForeign) || errors.Is(err, watch.ErrMany) ||
		errors.As(err, &ruleErr) && !slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(ruleErr.File)) {
		return fmt.Errorf("%w\nEvery file in the directory and its subdirectories is read. Remove files that are not rate limit configurations, or exclude them with --rls-ignore", err)
	}
	return err
}

// Read reads the rules in f.
func (f *RLS) Read() (*descriptors.Rules, error) {
	var read *descriptors.Rules
	if err := f.Files(func(r *descriptors.Rules, _ uint64) { read = r }).Read(); err != nil {
		return nil, &cli.Exit{Status: cli.StatusUsage, Err: WithIgnoreHint(err)}
	}
	return read, nil
}

// hashFiles hashes base names and contents.
func hashFiles(paths []string, contents [][]byte) uint64 {
	h := sha256.New()
	for i, path := range paths {
		for _, part := range [][]byte{[]byte(filepath.Base(path)), contents[i]} {
			h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(part)))) // Write returns no error
			h.Write(part)
		}
	}
	return binary.BigEndian.Uint64(h.Sum(nil)) | 1 // 0 means none
}

// Rel returns path relative to f.Dir.
func (f *RLS) Rel(path string) string {
	if from, err := filepath.Rel(f.Dir, path); err == nil {
		return from
	}
	return path
}
