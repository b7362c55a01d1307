package cluster

import (
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// Third-party Transports drop new fields of an Ask. So the node packs a replicaFailure into
// released fields, and unpacks it on arrival. The values must not change.

// A replicaFailure is the reason why a sync change is not durable. Higher values are worse.
type replicaFailure uint8

const (
	noFailure     replicaFailure = iota
	heirLate                     // the tokens are taken, but the heir does not have them
	journalFailed                // the journal of the holder or of the heir has failed, so another attempt is of no use
)

// denial returns the decision with which a holder denies a take because of f.
func (f replicaFailure) denial(holder string) bucket.Decision {
	d := bucket.Decision{Degraded: true, Source: bucket.FromDegraded, RetryAfter: timing.MinLostRetry, Node: holder}
	if f == journalFailed {
		d.RetryAfter = timing.JournalRetry
	}
	return d
}

// failureInDecision unpacks a holder's decision on a take.
func failureInDecision(d *bucket.Decision) replicaFailure {
	switch {
	case d.Allowed || !d.Degraded || d.Undecided:
		return noFailure
	case d.RetryAfter == timing.JournalRetry:
		return journalFailed
	}
	return heirLate
}

// journalReason begins the reason for which an heir rejects a change that it cannot record.
const journalReason = "the heir cannot write its journal: "

func journalRejection(err error) Answer {
	return Answer{Status: Invalid, Flaw: FlawOther, Reason: journalReason + err.Error()}
}

// isJournalRejection reports whether the finished a got a journalRejection.
func isJournalRejection(a *Ask) bool {
	return a.Err == nil && strings.HasPrefix(a.Answer.Reason, journalReason)
}
