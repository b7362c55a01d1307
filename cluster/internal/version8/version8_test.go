package version8

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/protocol"
)

type (
	ask    = protocol.Ask
	answer = protocol.Answer
	checks = []protocol.Check
)

// A fact is one message with only named fields, as release 9bddbda6 sends it, and with both forms.
type fact struct {
	op                    protocol.Op
	named, released, both ask
}

func (f fact) expect(t *testing.T, what string, translate func(*ask), a, want ask) {
	t.Helper()
	a.Op, want.Op, a.Checks = f.op, f.op, slices.Clone(a.Checks)
	translate(&a)
	if diff := cmp.Diff(want, a, cmpopts.IgnoreUnexported(ask{}), cmpopts.EquateComparable(bucket.Decision{})); diff != "" {
		t.Errorf("%v, %s (-want +got):\n%s", f.op, what, diff)
	}
}

func (f fact) check(t *testing.T, encode, decode func(*ask)) {
	t.Helper()
	f.expect(t, "encoded", encode, f.named, f.both)
	f.expect(t, "decoded from version 8", decode, f.released, f.both)
	f.expect(t, "decoded from both forms", decode, f.both, f.both)
	f.expect(t, "decoded from named fields", decode, f.named, f.named)
}

func TestRequests(t *testing.T) {
	lend := checks{{Partition: 3}, {Partition: 3, Request: bucket.Request{Key: "client"}}}
	renewal := bucket.Request{Reserve: time.Minute}
	all, one := ask{Checks: checks{{AllPartitions: true}}}, ask{Checks: checks{{Term: 1}}}
	for _, f := range []fact{
		{protocol.OpLend, ask{Serial: 7, Checks: lend[:1]}, ask{Hold: 7, Checks: lend[:1]}, ask{Serial: 7, Hold: 7, Checks: lend[:1]}},
		{protocol.OpLend, ask{Borrower: "client", Checks: lend[:1]}, ask{Checks: lend}, ask{Borrower: "client", Checks: lend}},
		{
			protocol.OpSettle,
			ask{Checks: checks{{}, {Renew: time.Minute}}},
			ask{Checks: checks{{}, {Request: renewal}}},
			ask{Checks: checks{{}, {Renew: time.Minute, Request: renewal}}},
		},
		{protocol.OpCollect, all, ask{Checks: checks{{}}}, all},
		{protocol.OpCollect, one, one, one},
	} {
		f.check(t, EncodeRequest, DecodeRequest)
		f.expect(t, "left for reuse", EncodeResponse, f.both, f.released)
	}
}

func TestResponses(t *testing.T) {
	take := func(failure protocol.ReplicaFailure, d bucket.Decision) ask {
		return ask{Answer: answer{Failure: failure}, Checks: checks{{Decision: bucket.Decision{Allowed: true, Degraded: true}}, {Decision: d}}}
	}
	tell := func(failure protocol.ReplicaFailure, reason string) ask {
		return ask{Answer: answer{Status: protocol.Invalid, Failure: failure, Reason: reason}}
	}
	const reason = "the heir cannot write its journal: full"
	late, failed := bucket.Decision{Degraded: true, RetryAfter: time.Second}, bucket.Decision{Degraded: true, RetryAfter: 2 * time.Second}
	denied := take(0, bucket.Decision{RetryAfter: 2 * time.Second})
	undecided := take(0, bucket.Decision{Degraded: true, Undecided: true, RetryAfter: 2 * time.Second})
	for _, f := range []fact{
		{protocol.OpTake, take(protocol.HeirLate, late), take(0, late), take(protocol.HeirLate, late)},
		{protocol.OpTake, take(protocol.JournalFailed, late), take(0, failed), take(protocol.JournalFailed, failed)},
		{protocol.OpTake, denied, denied, denied},
		{protocol.OpTake, undecided, undecided, undecided},
		{protocol.OpTell, tell(protocol.JournalFailed, "full"), tell(0, reason), tell(protocol.JournalFailed, reason)},
		{protocol.OpTell, tell(0, "malformed"), tell(0, "malformed"), tell(0, "malformed")},
		{protocol.OpInquire, ask{Answer: answer{MayRefund: true}}, ask{Answer: answer{Held: 1}}, ask{Answer: answer{MayRefund: true, Held: 1}}},
		{op: protocol.OpInquire},
		{
			protocol.OpCollect,
			ask{Answer: answer{PendingCharges: 5}},
			ask{Answer: answer{Held: 5}},
			ask{Answer: answer{PendingCharges: 5, Held: 5}},
		},
	} {
		f.check(t, EncodeResponse, DecodeResponse)
	}
}

func TestLedgerFlush(t *testing.T) {
	for _, flag := range []reconcile.Flags{reconcile.Confirm, reconcile.Saving} {
		named, released := reconcile.Message{Flags: flag, Flush: 7}, reconcile.Message{Flags: flag, Done: 7}
		if got, err := reconcile.Decode(EncodeLedger(named)); err != nil || got.Done != 7 {
			t.Errorf("version 8 reads %+v, %v, want %+v", got, err, released)
		}
		for _, body := range [][]byte{named.Encode(), released.Encode(), EncodeLedger(named)} {
			if got, err := DecodeLedger(body); err != nil || !cmp.Equal(got, named) {
				t.Errorf("%x is read as %+v, %v, want %+v", body, got, err, named)
			}
		}
	}
}
