package gossip

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	journalLines = 256         // queued lines; when the queue is full, further lines are dropped
	journalKeys  = 64          // remembered warnings
	journalQuiet = time.Minute // a warning is not repeated for so long
)

// A journal queues the log lines of memberlist and its callbacks, and another goroutine passes them to a slog.Logger. It must not
// block, because memberlist writes most lines while it holds its lock.
type journal struct {
	logger *slog.Logger
	lines  chan slog.Record
	troubles
	mismatch atomic.Pointer[mismatch] // the latest one

	mu   sync.Mutex
	said map[string]time.Time // guarded by mu
}

func newJournal(logger *slog.Logger) *journal {
	return &journal{logger: logger, lines: make(chan slog.Record, journalLines), said: map[string]time.Time{}}
}

// run writes queued lines until ctx ends, and then the rest of the queue.
func (j *journal) run(ctx context.Context) {
	for {
		select {
		case r := <-j.lines:
			_ = j.logger.Handler().Handle(ctx, r) // an error of the log cannot be logged
		case <-ctx.Done():
			for len(j.lines) > 0 {
				_ = j.logger.Handler().Handle(ctx, <-j.lines) // as above
			}
			return
		}
	}
}

// warn logs a warning, at most once a minute for each key.
func (j *journal) warn(key, message string, attrs ...slog.Attr) {
	if j.claimWarning(key, time.Now()) {
		j.enqueue(slog.LevelWarn, message, attrs...)
	}
}

// claimWarning reports whether the warning for key is due, and if so records it as logged at now.
func (j *journal) claimWarning(key string, now time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if at, ok := j.said[key]; ok && now.Sub(at) < journalQuiet {
		return false
	}
	if len(j.said) >= journalKeys {
		clear(j.said)
	}
	j.said[key] = now
	return true
}

func (j *journal) enqueue(level slog.Level, message string, attrs ...slog.Attr) {
	if !j.logger.Enabled(context.Background(), level) {
		return
	}
	r := slog.NewRecord(time.Now(), level, message, 0)
	r.AddAttrs(attrs...)
	select {
	case j.lines <- r:
	default:
	}
}

// Write takes one log line of memberlist, "[WARN] memberlist: text". Most lines help only to debug gossip itself, and
// are logged at level Debug.
func (j *journal) Write(line []byte) (int, error) {
	text := string(bytes.TrimSpace(line))
	if _, after, ok := strings.Cut(text, "memberlist: "); ok {
		text = after
	}
	j.countEvent(text)
	if err := explainEncryption(text); err != nil {
		j.mismatch.Store(&mismatch{err: err, at: time.Now()})
	}
	for _, w := range warningRules() {
		if strings.Contains(text, w.part) {
			j.warn(w.part, w.message, slog.String("err", text))
			return len(line), nil
		}
	}
	j.enqueue(slog.LevelDebug, "memberlist", slog.String("err", text))
	return len(line), nil
}

// A warningRule selects the log lines of memberlist that contain the string part. They are logged as warnings with the rule's
// message.
type warningRule struct{ part, message string }

// warningRules returns the rules, the most specific first.
func warningRules() [9]warningRule {
	const other = "a member uses a different gossip key"
	return [...]warningRule{
		{"installed keys could decrypt", other}, // packets and streams
		{"remote state is encrypted and encryption is not configured", "a member encrypts gossip, but this node has no key"},
		{"encryption is configured but remote state is not encrypted", "a member sends plaintext gossip, but this node requires encryption"},
		{"Decrypt packet failed", "received gossip that is not encrypted with a key of this node"},
		{"without encryption", "memberlist"},         // a public address and no secret key
		{"UDP probes failed", "memberlist"},          // TCP works and UDP does not
		{"handler queue full", "memberlist"},         // news arrives faster than this node can process it
		{"Refuting a suspect message", "memberlist"}, // others receive too few answers from this node
		{"Refuting a dead message", "memberlist"},
	}
}

// WorstScore is the highest Health.Score.
const WorstScore = 1

// Health describes how well this node's gossip works.
type Health struct {
	// Score is memberlist's measure of its own health. 0 is good. At WorstScore this node receives answers late or is
	// suspected by others, so it gives others more time.
	Score int

	Suspicions uint64 // number of times that this node began to suspect another of being dead
	Refuted    uint64 // number of times that this node had to refute a report of its own death
	Deaths     uint64 // number of times that this node declared another one dead
	Refused    uint64 // number of times that this node refused another one: it is of another cluster, too old or too new
}

// troubles are the events that a journal has counted.
type troubles struct{ suspicions, refuted, deaths, refused atomic.Uint64 }

// Health returns the health of the gossip. It is zero before Run.
func (g *Gossip) Health() Health {
	t := &g.journal.troubles
	h := Health{Suspicions: t.suspicions.Load(), Refuted: t.refuted.Load(), Deaths: t.deaths.Load(), Refused: t.refused.Load()}
	select {
	case <-g.ready:
		h.Score = g.list.GetHealthScore()
	default:
	}
	return h
}

// countEvent counts the event in a log line of memberlist, if it has one. memberlist offers no other way to count its events.
func (t *troubles) countEvent(text string) {
	switch {
	case strings.HasPrefix(text, "Suspect "):
		t.suspicions.Add(1)
	case strings.HasPrefix(text, "Refuting a suspect "), strings.HasPrefix(text, "Refuting a dead "):
		t.refuted.Add(1)
	case strings.HasPrefix(text, "Marking "):
		t.deaths.Add(1)
	}
}
