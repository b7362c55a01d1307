package certs

import (
	"context"
	"log/slog"
	"time"
)

const (
	remindEvery = 24 * time.Hour   // between two log lines about a file that stays as urgent as it was
	lookEvery   = 10 * time.Second // between two checks of the lifetimes
)

// Remind logs the certificates that expire soon, until ctx ends. Once a file expires in less than Notice, Remind logs
// it daily, and at once when its urgency rises. The function lifetimes returns the files in use, and may list a file
// more than once. The function now returns the current time. Remind returns nil.
func Remind(ctx context.Context, log *slog.Logger, now func() time.Time, lifetimes func() []Lifetime) error {
	r := reminder{}
	ticker := time.NewTicker(lookEvery)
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
type reminder map[string]reminded

// The type reminded holds the time and the urgency with which a file was last logged.
type reminded struct {
	at      time.Time
	urgency Urgency
}

// due returns those of the given files that have to be logged at the time now, without duplicates. It records them as
// logged.
func (r reminder) due(now time.Time, all []Lifetime) (due []Lifetime) {
	for _, l := range all {
		urgency, last := l.Urgency(now), r[l.File]
		switch {
		case urgency == Calm:
			delete(r, l.File)
		case urgency < last.urgency:
			r[l.File] = reminded{last.at, urgency} // less urgent than before, but it may become more urgent again
		case urgency > last.urgency || now.Sub(last.at) >= remindEvery:
			r[l.File] = reminded{now, urgency}
			due = append(due, l)
		}
	}
	return due
}

// remind writes one line about l.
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
