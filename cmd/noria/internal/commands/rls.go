package commands

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/rls"
	"github.com/noriahq/noria/transport/rls/descriptors"
	"github.com/noriahq/noria/transport/rls/xds"
	"github.com/noriahq/noria/transport/shed"
	"github.com/noriahq/noria/transport/watch"
)

// A rulesFolder is the folder with the rules of Envoy's rate limit service, and the settings of that service.
type rulesFolder struct {
	dir    string   // "" for none
	ignore []string // patterns of names that are left out

	headers rls.Headers // the zero value for the default names
	costs   string      // a value of rls.Config.Costs
}

// addRLS defines the flags of f.
func addRLS(in cli.Section, f *rulesFolder) {
	folder := in.Add("rls-config", "config", "`DIR` with the YAML files of Envoy's ratelimit service, also in subfolders; the node then answers in its place, on --grpc and --api", cli.Of(&f.dir, "folder", "", cli.Text))
	folder.Annotations[cli.IsPath], folder.Annotations[wasElsewhere] = []string{"true"}, []string{"true"}
	addRLSIgnore(in, f)
	in.Add("rls-headers", "headers", "`NAMES` of the headers that Envoy adds to responses: the size of the limit, the remaining requests, and the seconds until it is full again (default RateLimit-Limit,RateLimit-Remaining,RateLimit-Reset); none adds no headers", cli.Of(&f.headers, "names", "", parseHeaders))
	in.Add("rls-costs", "costs", "`WHEN` Envoy sends the cost of a request: before the answer, so that a refused request costs nothing, after it, so that the cost is charged in full, or auto to find out for each request", cli.Of(&f.costs, "word", "auto", parseCosts))
}

// addRLSIgnore defines the flag with names of files that f leaves out.
func addRLSIgnore(in cli.Section, f *rulesFolder) {
	in.Add("rls-ignore", "ignore", "`NAMES` of files and folders in --rls-config to ignore, such as README.md, or .* for all that begin with a dot; several with commas or repeated", &cli.List{To: &f.ignore, Parse: pattern, Kind: "names"})
}

// pattern reads a pattern of path.Match.
func pattern(s string) (string, error) {
	if _, err := path.Match(s, ""); err != nil {
		return "", errors.New("want a name, in which * is any text, ? any character and [ab] one of some")
	}
	return s, nil
}

// rules is a running rate limit service, with the folder or the control plane that its rules come from, and counts of
// their changes.
type rules struct {
	log     *slog.Logger
	service *rls.Service
	files   *watch.Files // nil with plane
	plane   *xds.Client  // nil with files
	noted   func(hash uint64)

	good, bad atomic.Uint64 // numbers of changes that were applied and refused
	stale     atomic.Bool   // whether the last change was refused
	inUse     atomic.Pointer[descriptors.Rules]
}

// files returns the files of f. The function use is called with the rules in these files and their hash. A folder without rules is
// an error, because it is probably the wrong one.
func (f *rulesFolder) files(use func(r *descriptors.Rules, hash uint64)) *watch.Files {
	return watch.NewTree(strict.MaxText, func(paths []string, contents [][]byte) error {
		files := make([]descriptors.File, len(paths))
		for i, path := range paths {
			files[i] = descriptors.File{Name: path, Text: contents[i], Optional: !f.isPlain(path)}
		}
		read, err := descriptors.Parse(files...)
		if err != nil {
			return err
		}
		if len(read.Parts()) == 0 {
			return fmt.Errorf("%s has no file with rules", f.dir)
		}
		use(read, hashFiles(paths, contents))
		return nil
	}, f.dir, f.ignore...)
}

// isPlain reports whether path is a YAML file directly in the folder. Such a file must have rules. Other files may be
// a README, or belong to other programs.
func (f *rulesFolder) isPlain(path string) bool {
	return filepath.Dir(path) == filepath.Clean(f.dir) && slices.Contains([]string{".yaml", ".yml"}, filepath.Ext(path)) && !strings.HasPrefix(filepath.Base(path), ".")
}

// hinted returns err, with advice if the file may not be a rules file.
func hinted(err error) error {
	var wrong *descriptors.Error
	if errors.Is(err, descriptors.ErrForeign) || errors.Is(err, watch.ErrMany) || errors.As(err, &wrong) && !slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(wrong.File)) {
		return fmt.Errorf("%w\nEvery file in the folder and below it is read. Remove files that are not configurations of rate limits, or name them with --rls-ignore", err)
	}
	return err
}

// read reads the rules in f.
func (f *rulesFolder) read() (*descriptors.Rules, error) {
	var read *descriptors.Rules
	if err := f.files(func(r *descriptors.Rules, _ uint64) { read = r }).Read(); err != nil {
		return nil, &cli.Exit{Status: cli.StatusUsage, Err: hinted(err)}
	}
	return read, nil
}

// openRules returns the rate limit service for the rules in f. It calls the function noted with the hash of the rules, at the
// start and after each change.
func openRules(f rulesFolder, l rls.Limiter, noted func(hash uint64), log *slog.Logger) (*rules, error) {
	service, err := rls.New(rls.Config{Limiter: l, Headers: f.headers, Costs: f.costs, Logger: log})
	if err != nil {
		return nil, err
	}
	r := &rules{log: log, service: service, noted: noted}
	r.files = f.files(r.use).Always()
	if err := r.files.Read(); err != nil {
		return nil, &cli.Exit{Status: cli.StatusUsage, Err: hinted(err)}
	}
	log.Info("starting with rate limit rules", "domains", r.inUse.Load().Domains())
	return r, nil
}

// use makes the service apply the rules.
func (r *rules) use(read *descriptors.Rules, hash uint64) {
	for _, why := range read.LeftOut() {
		r.log.Warn("a file without rate limits is left out", "err", why)
	}
	r.service.Use(read)
	r.inUse.Store(read)
	r.noted(hash)
}

// routes returns the routes of Envoy's service over HTTP, none if r is nil. Anybody may ask for its health, as over gRPC.
func (r *rules) routes(l *limiter, access Access) []Route {
	if r == nil {
		return nil
	}
	return []Route{
		{Path: rls.Path, Access: access, Entry: shed.RLS, Handler: r.service},
		{Path: rls.HealthPath, Access: Anyone, Priority: Exempt, AnySite: true, Handler: rls.Health(func() bool { return l.Status().Ready })},
	}
}

// run applies changes of the rules until ctx ends. It reads the folder when it changes and at SIGHUP, or follows the
// control plane. Invalid rules change nothing.
func (r *rules) run(ctx context.Context) error {
	if r.plane != nil {
		return r.plane.Run(ctx)
	}
	return r.files.Run(ctx, r.told)
}

// told counts and logs the result of reading the rules.
func (r *rules) told(err error) {
	r.stale.Store(err != nil)
	if err != nil {
		r.bad.Add(1)
		r.log.Error("rate limit rules refused, the previous ones stay in use", "err", hinted(err))
		return
	}
	r.good.Add(1)
	r.log.Info("rate limit rules read", "domains", r.inUse.Load().Domains())
}
