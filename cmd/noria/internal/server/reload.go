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

	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/watch"
)

// A reloader hot-reloads the policy. Other settings need a restart.
type reloader struct {
	path string
	env  map[string]string
	log  *slog.Logger

	applied, rejected atomic.Uint64 // reload counts
	stale             atomic.Bool   // the last reload was rejected

	hash     string            // of the active policy, as noria status shows it
	previous settings.Contents // its Text is dropped after the first comparison
}

// run reloads on changes and SIGHUP until ctx ends.
func (r *reloader) run(ctx context.Context, s *Server) error {
	r.previous.Warn(r.log)
	files := watch.NewListed(strict.MaxText, func(paths []string, contents [][]byte) error {
		now, before := settings.ConfigText{Path: r.path, Files: paths, Texts: contents}, r.previous.Text
		r.previous.Text = (settings.ConfigText{})
		if now.Equal(before) {
			return nil
		}
		defer s.callers.WarnOrphans(ctx, r.log, s.admit.Current().Policy)
		return r.apply(s, now)
	}, func() ([]string, error) { return settings.ConfigFiles(r.path) }).Always()
	if err := files.Read(); err != nil { // the file may have changed since the start
		r.recordResult(err)
	}
	return files.Run(ctx, r.recordResult)
}

func (r *reloader) recordResult(err error) {
	r.stale.Store(err != nil)
	if err != nil {
		r.rejected.Add(1)
		r.log.Error("policy reload failed; keeping the previous policy", "err", err)
		return
	}
	r.applied.Add(1)
	r.log.Info("policy reloaded", "policy", r.hash)
}

// apply changes nothing if c is invalid.
func (r *reloader) apply(s *Server, c settings.ConfigText) error {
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
	if err := s.applyPolicy(now); err != nil {
		return err
	}
	if !slices.EqualFunc(in.Settings, r.previous.Settings, settings.Setting.Equal) {
		r.log.Warn("node settings in the configuration file changed; restart the node to apply them")
	}
	in.Warn(r.log)
	r.hash = s.Node.Status().Policy
	r.previous, r.previous.Text = in, settings.ConfigText{}
	return nil
}

// rejectedReload summarizes errs in one bounded line, or returns "".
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

// onHangup reloads policies, rules and credentials on each SIGHUP until ctx ends.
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
				s.reloadFiles(ctx)
				s.systemd.Notify("READY=1")
			default: // systemd is still waiting for the first READY=1
				s.reloadFiles(ctx)
			}
		}
	}
}

// reloadFiles leaves it to each file's owner to log a rejection's reason.
func (s *Server) reloadFiles(ctx context.Context) {
	var files, changed, rejected []string
	for _, o := range s.files.Read(ctx) {
		name := strings.Join(o.Paths, ", ")
		files = append(files, name)
		switch {
		case o.Err != nil:
			rejected = append(rejected, name)
		case o.Changed:
			changed = append(changed, name)
		}
	}
	if len(files) == 0 {
		s.log.Info("SIGHUP: no files to reload", "node", s.Settings.Name)
		return
	}
	s.log.Info("SIGHUP: files reloaded", "node", s.Settings.Name, "files", slices.Compact(files),
		"changed", slices.Compact(changed), "refused", slices.Compact(rejected))
}

var errNoGateway = errors.New("the policy has routes, but this node started without a gateway: restart it")

func (s *Server) applyPolicy(now settings.Settings) error {
	p, err := settings.PolicyOf(now)
	if err != nil {
		return err
	}
	switch {
	case s.gateway != nil && p == nil:
		return errors.New("the policy was removed: restore the gateway's routes, or restart the node to run without them")
	case s.gateway == nil && Proxies(p):
		return errNoGateway
	}
	use, err := s.admit.Prepare(p)
	if err != nil {
		return err
	}
	use()
	s.publishPolicy(now, p)
	return nil
}
