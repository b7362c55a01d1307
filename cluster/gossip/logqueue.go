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
	maxQueuedLines  = 256 // excess lines are dropped
	maxWarningKeys  = 64
	warningInterval = time.Minute
)

// A logQueue passes memberlist's logs to slog asynchronously. It must not block, because memberlist
// logs under its lock.
type logQueue struct {
	logger *slog.Logger
	lines  chan *slog.Record
	eventCounters
	mismatch  atomic.Pointer[mismatch] // the latest one
	isStarved atomic.Bool              // late UDP probes are then no sign of a network problem

	mu         sync.Mutex
	lastWarned map[string]time.Time // guarded by mu
}

func newLogQueue(logger *slog.Logger) *logQueue {
	return &logQueue{logger: logger, lines: make(chan *slog.Record, maxQueuedLines), lastWarned: map[string]time.Time{}}
}

// run writes queued lines until ctx ends, then flushes.
func (j *logQueue) run(ctx context.Context) {
	for {
		select {
		case r := <-j.lines:
			_ = j.logger.Handler().Handle(ctx, *r) // nowhere to report it
		case <-ctx.Done():
			for len(j.lines) > 0 {
				_ = j.logger.Handler().Handle(ctx, *<-j.lines) // as above
			}
			return
		}
	}
}

// warn logs a warning, at most once a minute for each key.
func (j *logQueue) warn(key, message string, attrs ...slog.Attr) {
	if j.claimWarning(key, time.Now()) {
		j.enqueue(slog.LevelWarn, message, attrs...)
	}
}

// claimWarning reports whether key's warning is due, and if so records it.
func (j *logQueue) claimWarning(key string, now time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if at, ok := j.lastWarned[key]; ok && now.Sub(at) < warningInterval {
		return false
	}
	if len(j.lastWarned) >= maxWarningKeys {
		clear(j.lastWarned)
	}
	j.lastWarned[key] = now
	return true
}

func (j *logQueue) enqueue(level slog.Level, message string, attrs ...slog.Attr) {
	if !j.logger.Enabled(context.Background(), level) {
		return
	}
	r := slog.NewRecord(time.Now(), level, message, 0)
	r.AddAttrs(attrs...)
	select {
	case j.lines <- &r:
	default:
	}
}

// Write accepts one memberlist line, "[WARN] memberlist: text". Most are logged at Debug.
func (j *logQueue) Write(line []byte) (int, error) {
	text := string(bytes.TrimSpace(line))
	if _, after, ok := strings.Cut(text, "memberlist: "); ok {
		text = after
	}
	j.countEvent(text)
	if err := explainEncryption(text); err != nil {
		j.mismatch.Store(&mismatch{err: err, at: time.Now()})
	}
	for _, w := range warningRules() {
		if strings.Contains(text, w.part) && (w.part != udpFailed || !j.isStarved.Load()) {
			j.warn(w.part, w.message, slog.String("err", text))
			return len(line), nil
		}
	}
	j.enqueue(slog.LevelDebug, "memberlist", slog.String("err", text))
	return len(line), nil
}

const udpFailed = "UDP probes failed"

// A warningRule promotes memberlist lines that contain part to warnings.
type warningRule struct{ part, message string }

// warningRules returns the rules, the most specific first.
func warningRules() [9]warningRule {
	const other = "a member uses a different gossip key"
	return [...]warningRule{
		{"installed keys could decrypt", other}, // packets and streams
		{"remote state is encrypted and encryption is not configured", "a member encrypts gossip, but this node has no key"},
		{
			"encryption is configured but remote state is not encrypted",
			"a member sends plaintext gossip, but this node requires encryption",
		},
		{"Decrypt packet failed", "received gossip that is not encrypted with a key of this node"},
		{"without encryption", "memberlist"},         // a public address and no secret key
		{udpFailed, "memberlist"},                    // TCP works and UDP does not
		{"handler queue full", "memberlist"},         // this node is overloaded
		{"Refuting a suspect message", "memberlist"}, // peers are missing this node's acks
		{"Refuting a dead message", "memberlist"},
	}
}

// WorstScore is the highest Health.Score.
const WorstScore = 1

// Health describes how well this node's gossip works.
type Health struct {
	// Score is memberlist's local health score; 0 is healthy. At WorstScore this node gets late
	// acks or is suspected, so it extends its timeouts.
	Score int

	Suspicions uint64 // suspicions raised by this node
	Refuted    uint64 // refuted reports of this node's death
	Deaths     uint64 // peers that this node declared dead
	Refused    uint64 // rejections of incompatible nodes
}

type eventCounters struct{ suspicions, refuted, deaths, rejected atomic.Uint64 }

// Health returns the health of the gossip. It is zero before Run.
func (g *Gossip) Health() Health {
	t := &g.logs.eventCounters
	h := Health{Suspicions: t.suspicions.Load(), Refuted: t.refuted.Load(), Deaths: t.deaths.Load(), Refused: t.rejected.Load()}
	select {
	case <-g.ready:
		h.Score = g.list.GetHealthScore()
	default:
	}
	return h
}

// countEvent counts events by log line, because memberlist offers no other way.
func (t *eventCounters) countEvent(text string) {
	switch {
	case strings.HasPrefix(text, "Suspect "):
		t.suspicions.Add(1)
	case strings.HasPrefix(text, "Refuting a suspect "), strings.HasPrefix(text, "Refuting a dead "):
		t.refuted.Add(1)
	case strings.HasPrefix(text, "Marking "):
		t.deaths.Add(1)
	}
}
