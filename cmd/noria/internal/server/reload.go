package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/strict"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/transport/watch"
)

// A reloader applies changes of the policy in a node's configuration file. Other settings change only at a restart.
type reloader struct {
	path string
	env  map[string]string
	log  *slog.Logger

	good, bad atomic.Uint64 // numbers of changes that were applied and refused
	stale     atomic.Bool   // whether the last change was refused

	hash string            // of the active policy, as noria status shows it
	was  settings.Contents // contents of the file at the last change; its text is dropped after the first comparison
}

// run reads the file again whenever it changes or SIGHUP comes, until ctx ends.
func (r *reloader) run(ctx context.Context, s *Server) error {
	r.was.Warn(r.log)
	files := watch.NewListed(strict.MaxText, func(paths []string, contents [][]byte) error {
		now, before := settings.ConfigText{Path: r.path, Files: paths, Texts: contents}, r.was.Text
		r.was.Text = (settings.ConfigText{})
		if now.Equal(before) {
			return nil
		}
		defer r.warnOfOrphans(ctx, s, s.admit.Current().Policy)
		return r.use(s, now)
	}, func() ([]string, error) { return settings.ConfigFiles(r.path) }).Always()
	if err := files.Read(); err != nil { // the file may have changed since the start
		r.told(err)
	}
	return files.Run(ctx, r.told)
}

// warnOfOrphans logs the limits of before whose spend or overrides do not count under the active policy.
func (r *reloader) warnOfOrphans(ctx context.Context, s *Server, before *policy.Policy) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for _, o := range s.callers.Orphans(ctx, before) {
		r.log.Warn("the new policy orphans a limit's spend or overrides; to keep them, restore its key and unit, and set renamed_from if it was renamed",
			"limit", o.Limit, "bucket_count", o.Buckets, "override_count", o.Overrides, "partial", o.IsPartial)
	}
}

// told counts and logs the result of reading the file.
func (r *reloader) told(err error) {
	r.stale.Store(err != nil)
	if err != nil {
		r.bad.Add(1)
		r.log.Error("policy reload failed; keeping the previous policy", "err", err)
		return
	}
	r.good.Add(1)
	r.log.Info("policy reloaded", "policy", r.hash)
}

// use makes s apply the policy in c. If c is invalid, s changes nothing.
func (r *reloader) use(s *Server, c settings.ConfigText) error {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Add(flags, new(settings.Settings))
	in, err := settings.FromText(flags, c, r.env)
	if err == nil {
		err = in.CheckPaths(flags, r.path)
	}
	if err != nil {
		return err
	}
	now := s.Settings
	now.Policy = in.Policy
	if err := s.change(now); err != nil {
		return err
	}
	if !slices.EqualFunc(in.Settings, r.was.Settings, settings.Setting.Equal) {
		r.log.Warn("node settings in the configuration file changed; restart the node to apply them")
	}
	in.Warn(r.log)
	r.hash = s.Node.Status().Policy
	r.was, r.was.Text = in, settings.ConfigText{}
	return nil
}

// rejectedReload summarizes the errors of rejected files in one line of bounded length. It returns "" if there are none.
func rejectedReload(errs []string) string {
	if len(errs) == 0 {
		return ""
	}
	all := strings.Join(errs, "\n")
	first, _, _ := strings.Cut(all, "\n")
	if first = fmt.Sprintf("%.300s", first); first != all {
		first += " (more in the log)"
	}
	return "reload rejected, the previous version stays in use: " + first
}

// onHangup reads the files in s.files again at each SIGHUP, until ctx ends. These files contain policies, rules, tokens, keys and
// certificates. It logs their names.
func (s *Server) onHangup(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(watch.Every): // by then, the node has added all its files to the group
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.hangup:
			select {
			case <-s.Node.Ready():
				s.systemd.reloading()
				s.reread(ctx)
				s.systemd.Tell("READY=1")
			default: // systemd is still waiting for the first READY=1
				s.reread(ctx)
			}
		}
	}
}

// reread reads all files again. If a file is refused, the component that uses it logs the reason.
func (s *Server) reread(ctx context.Context) {
	var files, changed, refused []string
	for _, o := range s.files.Read(ctx) {
		name := strings.Join(o.Paths, ", ")
		files = append(files, name)
		switch {
		case o.Err != nil:
			refused = append(refused, name)
		case o.Changed:
			changed = append(changed, name)
		}
	}
	if len(files) == 0 {
		s.log.Info("SIGHUP: no files to reload", "node", s.Settings.Name)
		return
	}
	s.log.Info("SIGHUP: files reloaded", "node", s.Settings.Name, "files", slices.Compact(files), "changed", slices.Compact(changed), "refused", slices.Compact(refused))
}

// errNoDoor is returned for a policy with routes if the node has no port for a gateway.
var errNoDoor = errors.New("the policy has routes, but this node started without a gateway: restart it")

// change makes s apply the policy of the new settings.
func (s *Server) change(now settings.Settings) error {
	p, err := settings.PolicyOf(now)
	if err != nil {
		return err
	}
	switch {
	case s.gateway != nil && p == nil:
		return errors.New("the policy was removed: restore the gateway's routes, or restart the node to run without them")
	case s.gateway == nil && Proxies(p):
		return errNoDoor
	}
	use, err := s.admit.Prepare(p)
	if err != nil {
		return err
	}
	use()
	s.goBy(p)
	return nil
}
