package store

import (
	"errors"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

func TestRecoveryDecidesLostQuotas(t *testing.T) {
	const lostAt, soon, late = bucket.Instant(time.Hour), bucket.Instant(time.Hour + time.Second), bucket.Instant(time.Hour + RecoveryWait)
	const waits, admits, denies, undecided = "waits", "admits", "denies", "undecided"
	quota := func(d bucket.Durability, onLost bucket.OnLost, start bucket.ColdStart) bucket.Request {
		return bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, Durability: d, OnLost: onLost, ColdStart: start}
	}
	silent, gone := Recovery{MayReturn: true, Since: lostAt, WritesOff: true}, Recovery{WritesOff: true}
	for name, tt := range map[string]struct {
		recovery   Recovery
		isOutdated bool
		now        bucket.Instant
		request    bucket.Request
		want       string
	}{
		"sync":                   {silent, false, soon, quota(bucket.Sync, bucket.Share, bucket.Full), waits},
		"deny":                   {silent, false, soon, quota(bucket.Async, bucket.Deny, bucket.Full), waits},
		"neither":                {silent, false, soon, quota(bucket.Async, bucket.Share, bucket.Full), admits},
		"after the wait":         {silent, false, late, quota(bucket.Sync, bucket.Deny, bucket.Full), admits},
		"empty, after the wait":  {silent, false, late, quota(bucket.Sync, bucket.Deny, bucket.Empty), undecided},
		"an earlier loss":        {Recovery{MayReturn: true, Since: soon, WritesOff: true}, false, soon, quota(bucket.Sync, bucket.Deny, bucket.Empty), denies},
		"written off":            {gone, false, soon, quota(bucket.Sync, bucket.Deny, bucket.Empty), denies},
		"with an outdated quota": {gone, true, soon, quota(bucket.Sync, bucket.Deny, bucket.Empty), undecided},
		"maybe on a disk":        {Recovery{}, false, soon, quota(bucket.Sync, bucket.Deny, bucket.Empty), undecided},
	} {
		s, err := New(Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		states := []State{{Key: "other", Limit: bucket.Limit{Burst: 10}, Debt: 1}}
		if tt.isOutdated {
			states = MarkOutdated(states)
		}
		if err := errors.Join(s.SetUnknown(lostAt, 0, Loss{Term: 1}), s.Import(lostAt, 0, states)); err != nil {
			t.Fatal(err)
		}
		SetRecovery(s, tt.recovery)
		got := denies
		switch d, err := s.Take(tt.now, 0, &tt.request); {
		case errors.Is(err, ErrMoved):
			got = waits
		case err != nil:
			t.Fatal(err)
		case d.Allowed:
			got = admits
		case d.Undecided:
			got = undecided
		}
		if got != tt.want {
			t.Errorf("%s: the store %s, want: %s", name, got, tt.want)
		}
	}
}

func TestEveryOperationAwaitsSilentCopies(t *testing.T) {
	s, err := New(Config{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	r := bucket.Request{Key: "k", Limit: bucket.MustParseLimit("1000/s"), Cost: 1, OnLost: bucket.Deny}
	if _, err := s.Take(0, 0, &r); err != nil { // a known key has a faster path
		t.Fatal(err)
	}
	if err := s.SetUnknown(0, 0, Loss{Term: 1}); err != nil {
		t.Fatal(err)
	}
	SetRecovery(s, Recovery{MayReturn: true})
	_, takeErr := s.Take(0, 0, &r)
	_, _, drainErr := s.Drain(0, 0, &r)
	_, lendErr := s.Lend(0, 0, &r, &Lending{})
	for _, err := range []error{takeErr, drainErr, lendErr} {
		if !errors.Is(err, ErrMoved) {
			t.Errorf("the errors are %v, %v and %v; want ErrMoved", takeErr, drainErr, lendErr)
		}
	}
	s.SetKnown(0)
	if d, err := s.Take(0, 0, &r); err != nil || !d.Allowed {
		t.Errorf("after the copy's return, Take = %+v, %v", d, err)
	}
}

// A silence may begin and end while a key has a bucket, or gets one. Only the lost copy reopens it.
func TestSilenceDoesNotExemptKeysFromColdStart(t *testing.T) {
	r := bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, ColdStart: bucket.Empty}
	silent, gone := Recovery{MayReturn: true, WritesOff: true}, Recovery{WritesOff: true}
	for name, atFirstUse := range map[string]Recovery{"used before the silence": gone, "used during it": silent} {
		s, err := New(Config{Partitions: 1})
		if err != nil {
			t.Fatal(err)
		}
		SetRecovery(s, atFirstUse)
		if err := errors.Join(s.SetUnknown(0, 0, Loss{Term: 1}), s.Overdraw(0, 0, &r)); err != nil {
			t.Fatal(err)
		}
		SetRecovery(s, silent)
		s.DropAssumed(0, 0) // as after a handoff
		SetRecovery(s, gone)
		if d, err := s.Take(0, 0, &r); err != nil || d.Allowed {
			t.Errorf("%s: after the write-off, Take = %+v, %v; want a denial", name, d, err)
		}
		s.SetKnown(0)
		s.DropAssumed(0, 0)
		if d, err := s.Take(0, 0, &r); err != nil || !d.Allowed || d.Remaining != 8 {
			t.Errorf("%s: after the copy's return, Take = %+v, %v; want 8 tokens left", name, d, err)
		}
	}
}
