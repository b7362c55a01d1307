package certs

import (
	"context"
	"log/slog"
	"time"
)

const (
	remindInterval = 24 * time.Hour // while the urgency is unchanged
	pollInterval   = 10 * time.Second
)

// Remind logs files that expire within Notice: daily, and immediately when their urgency rises.
// lifetimes lists the files in use, possibly with duplicates. Remind returns nil when ctx ends.
func Remind(ctx context.Context, log *slog.Logger, now func() time.Time, lifetimes func() []Lifetime) error {
	r := reminder{}
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		at := now()
		for _, l := range r.due(at, lifetimes()) {
			l.remind(ctx, log, at)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// A reminder records, by path, when each file was last logged.
type reminder map[string]lastReminder

type lastReminder struct {
	at      time.Time
	urgency Urgency
}

// due returns the files to log, without duplicates, and marks them as logged.
func (r reminder) due(now time.Time, all []Lifetime) (due []Lifetime) {
	for _, l := range all {
		urgency, last := l.Urgency(now), r[l.File]
		switch {
		case urgency == Calm:
			delete(r, l.File)
		case urgency < last.urgency:
			r[l.File] = lastReminder{last.at, urgency} // less urgent than before, but it may become more urgent again
		case urgency > last.urgency || now.Sub(last.at) >= remindInterval:
			r[l.File] = lastReminder{now, urgency}
			due = append(due, l)
		}
	}
	return due
}

func (l Lifetime) remind(ctx context.Context, log *slog.Logger, now time.Time) {
	level, text := slog.LevelInfo, "certificate is due for renewal"
	switch u := l.Urgency(now); {
	case u == Ended && l.CA:
		level, text = slog.LevelError, "CA expired: add a new CA to the file, and reissue all certificates"
	case u == Ended:
		level, text = slog.LevelError, "certificate expired, and clients reject it: replace its file"
	case u == Soon && l.CA:
		level, text = slog.LevelWarn, "CA expires soon: add a new CA to the file, and reissue all certificates"
	case u == Soon:
		level, text = slog.LevelWarn, "certificate expires soon: replace its file"
	}
	log.Log(ctx, level, text, "file", l.File, "name", l.Name, "ends", l.Ends, "time_left", max(0, l.Ends.Sub(now)).Round(time.Second)) //nolint:sloglint // one of the five constants above
}
