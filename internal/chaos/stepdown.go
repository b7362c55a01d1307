package chaos

import (
	"fmt"
	"time"

	"github.com/noriahq/noria/internal/chaos/oracle"
)

// A holder with a full disk or a broken link must step down: it stays a member, but gives up its
// partitions. This file verifies that it does so in time. A Cut is a network partition, and each
// Promise is one guarantee's result.

// needsStepDown reports whether f leaves one holder alive but unable to serve, while the others are a quorum.
func (h *History) needsStepDown(f Fault) bool {
	switch {
	case f.Holders < 3:
		return false
	case f.Kind != Cut:
		return f.Kind == FillDisk
	case f.Partial:
		return len(f.Apart[0]) == 1 && len(f.Apart[1]) == 1
	}
	fewer, _ := h.holdersPerSide(f)
	return f.Rule.PeerOnly && fewer == 1
}

// impairedUntil returns until when fault i may keep a holder in place that cannot serve. A quorum
// grants one step-down at a time, so stepDownWait does not apply while another fault is in
// progress.
func (h *History) impairedUntil(i int) time.Duration {
	f := h.Faults[i]
	if h.needsStepDown(f) && !h.isOverlapped(i) {
		return min(h.convergedAt(f)+cooldown, f.Down+stepDownWait)
	}
	return h.convergedAt(f)
}

// awaitsDisk reports whether q needed a journal write while a node with a full disk had not stepped down yet.
func (h *History) awaitsDisk(q *request) bool {
	for i, f := range h.Faults {
		if f.Kind != FillDisk || q.To < f.Began || q.To > max(h.impairedUntil(i), f.Down+stepDownWait)+f.Late {
			continue
		}
		for _, key := range q.keys {
			if h.anyLimit(key).durability() == "sync" {
				return true
			}
		}
	}
	return false
}

// verifyStepDown returns a line for each fault that needs a step-down. rejected has the rejections
// of callers with tokens, at nodes with a quorum.
func (h *History) verifyStepDown(rejected []oracle.Span) (lines []Promise) {
	for i, f := range h.Faults {
		if !h.needsStepDown(f) || h.isOverlapped(i) || f.Over-f.Down <= stepDownWait {
			continue
		}
		count, last := 0, time.Duration(0)
		for _, s := range rejected {
			if s.To >= f.Began && s.From <= f.Over {
				count, last = count+1, max(last, s.To-f.Down)
			}
		}
		lines = append(lines, Promise{
			Number: rejectionGuarantee, Half: TooLittle, Name: guaranteeStepDown, Bound: "within " + formatDuration(stepDownWait),
			Kept: last <= stepDownWait+deadlineGrace+f.Late, Window: f.label(),
			Seen: either(count == 0, "0 rejected", fmt.Sprintf("%d rejected, the last after %s", count, formatDuration(last))),
		})
	}
	return lines
}
