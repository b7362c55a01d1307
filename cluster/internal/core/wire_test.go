package core

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

var sameMessage = cmp.Options{cmpopts.EquateEmpty(), cmp.AllowUnexported(Message{}, Reply{}, Parcel{}, replicaReport{})}

func drawText(most int) *rapid.Generator[string] { return rapid.StringN(0, most/4, most) }

func drawRuns(t *rapid.T, name string) []Incarnation {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Incarnation {
		return Incarnation{
			ring.Member(drawText(ring.MaxMember).Draw(t, "id")), rapid.Uint64().Draw(t, "boot"),
			time.Duration(rapid.IntRange(0, maxAbsentMillis).Draw(t, "for")) * time.Millisecond,
		}
	}), 0, 5).Draw(t, name)
}

func drawPartitions(t *rapid.T, name string) []ring.Partition {
	return rapid.SliceOfN(rapid.Map(rapid.Uint16(), func(p uint16) ring.Partition { return ring.Partition(p) }), 0, 9).Draw(t, name)
}

func drawTerm(t *rapid.T) Term { return Term(rapid.Uint64Range(0, maxTerm).Draw(t, "term")) }

func drawState(t *rapid.T) store.State {
	limits := []bucket.Limit{
		{Tokens: 10, Per: time.Second, Burst: 20},
		{Burst: 60},
		{Burst: 3, Per: time.Hour, Window: bucket.Sliding, Ban: bucket.Ban{First: time.Minute, Max: bucket.MaxBan}},
		{Tokens: 1, Per: time.Hour, Burst: 5, Queue: 7, Zone: "Europe/Berlin", Window: 1},
	}
	s := store.State{
		Key: drawText(bucket.MaxKey).Draw(t, "key"), Limit: rapid.SampledFrom(limits).Draw(t, "limit"), Debt: rapid.Int64().Draw(t, "debt"),
	}
	if rapid.Bool().Draw(t, "has steps") {
		s.Steps = drawText(store.MaxStepBytes).Draw(t, "steps")
	}
	if rapid.Bool().Draw(t, "has a penalty") {
		s.Penalty = rapid.Make[store.Penalty]().Draw(t, "penalty")
		s.Penalty.Strikes = rapid.IntRange(0, 100).Draw(t, "strikes")
	}
	if s.Limit.Window == bucket.None {
		s.Waived = rapid.Int64().Draw(t, "waived")
	} else {
		s.Left = time.Duration(rapid.Int64().Draw(t, "left"))
	}
	return s
}

func drawReserved(t *rapid.T) store.Reserved {
	r := store.Reserved{
		Key: drawText(bucket.MaxKey).Draw(t, "key"), ID: drawText(bucket.MaxID).Draw(t, "id"), Limit: drawState(t).Limit,
		Cost: rapid.Int64().Draw(t, "cost"), Round: rapid.Uint64().Draw(t, "round"), Left: time.Duration(rapid.Int64().Draw(t, "left")),
		MaxRefund: rapid.Int64().Draw(t, "least"), Debt: rapid.Int64().Draw(t, "debt"),
		Charged: rapid.Int64().Draw(t, "charged"), Settled: rapid.Bool().Draw(t, "settled"),
		Canceled: rapid.Bool().Draw(t, "undone"), Step: rapid.Uint64().Draw(t, "step"),
	}
	if r.Settled && r.Limit.Window != bucket.Sliding {
		r.Step, r.MaxRefund = 0, 0
		r.SettledOn, r.EarlierRefund = rapid.Uint64().Draw(t, "settled on"), rapid.Int64Min(0).Draw(t, "earlier refund")
	}
	return r
}

func drawParcel(t *rapid.T) Parcel {
	p := Parcel{
		Partition: ring.Partition(rapid.Uint16().Draw(t, "partition")), Term: drawTerm(t), Round: rapid.Uint64().Draw(t, "round"),
		Chunk: rapid.IntRange(0, maxChunks).Draw(t, "chunk"), Chunks: rapid.IntRange(0, maxChunks).Draw(t, "chunks"),
		Cold: rapid.Bool().Draw(t, "cold"), ColdFor: time.Duration(rapid.Int64().Draw(t, "for")), Stale: rapid.Bool().Draw(t, "stale"),
	}
	p.LostTerm = drawTerm(t)
	p.States = rapid.SliceOfN(rapid.Custom(drawState), 0, 4).Draw(t, "states")
	p.Changes = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) store.Change {
		return store.Change{Partition: int(p.Partition), State: drawState(t), Replaces: rapid.Bool().Draw(t, "replaces")}
	}), 0, 4).Draw(t, "changes")
	p.Reserved = rapid.SliceOfN(rapid.Custom(drawReserved), 0, 4).Draw(t, "reserved")
	p.IDs = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) store.ChargedID {
		allowed := rapid.Bool().Draw(t, "allowed")
		return store.ChargedID{
			Refunded: !allowed,
			Key:      drawText(bucket.MaxKey).Draw(t, "key"), ID: drawText(bucket.MaxID).Draw(t, "id"),
			Age: time.Duration(rapid.Int64().Draw(t, "age")),
			Decision: bucket.Decision{
				Allowed: allowed, Degraded: rapid.Bool().Draw(t, "degraded"), Source: bucket.FromLease,
				Remaining: rapid.Int64().Draw(t, "remaining"), Delay: time.Duration(rapid.Int64().Draw(t, "delay")),
				RetryAfter: time.Duration(rapid.Int64().Draw(t, "retry")), ResetAfter: time.Duration(rapid.Int64().Draw(t, "reset")),
				Node: drawText(ring.MaxMember).Draw(t, "node"),
			},
		}
	}), 0, 3).Draw(t, "ids")
	return p
}

func drawPlaces(t *rapid.T, name string) []PartitionInfo {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) PartitionInfo {
		return PartitionInfo{
			Partition: ring.Partition(rapid.Uint16().Draw(t, "partition")),
			Status:    Status(rapid.IntRange(0, int(statuses)-1).Draw(t, "status")),
			Term:      drawTerm(t), Copy: drawTerm(t),
			Holder: ring.Member(rapid.SampledFrom([]string{"", "a", "b", "node-17"}).Draw(t, "holder")),
		}
	}), 0, 9).Draw(t, name)
}

func drawMessage(t *rapid.T) *Message {
	return &Message{
		Kind: Kind(rapid.IntRange(0, int(kinds)-1).Draw(t, "kind")), Boot: rapid.Uint64().Draw(t, "boot"),
		Epoch: rapid.Uint64().Draw(t, "epoch"), Round: rapid.Uint64().Draw(t, "round"), Wanted: drawPartitions(t, "wanted"),
		MissingVoters: drawRuns(t, "missed"), Exited: drawRuns(t, "gone"), MissingNonVoters: drawRuns(t, "gates"),
		Parts:  rapid.SliceOfN(rapid.Custom(drawParcel), 0, 4).Draw(t, "parts"),
		Quorum: rapid.String().Draw(t, "quorum"), Stage: drawStage(t),
		Inherits: rapid.Bool().Draw(t, "inherits"),
	}
}

func drawStage(t *rapid.T) Stage { return Stage(rapid.IntRange(0, int(stages)-1).Draw(t, "stage")) }

func TestMessageRoundTrip(t *testing.T) {
	testtier.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		want := drawMessage(t)
		got, err := readMessage(want.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, sameMessage); diff != "" {
			t.Fatal(diff)
		}
	})
}

func TestReplyRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := &Reply{
			Known: rapid.Bool().Draw(t, "known"), Founded: rapid.Bool().Draw(t, "founded"), Boot: rapid.Uint64().Draw(t, "boot"),
			Epoch: rapid.Uint64().Draw(t, "epoch"), MissingVoters: drawRuns(t, "missed"), Exited: drawRuns(t, "gone"), MissingNonVoters: drawRuns(t, "gates"),
			Partitions: drawPlaces(t, "places"), Taken: drawPartitions(t, "taken"),
			Partial: drawPartitions(t, "partly"), Rejected: drawPartitions(t, "never"),
			Quorum: rapid.String().Draw(t, "quorum"),
			Stage:  drawStage(t), Inherits: rapid.Bool().Draw(t, "inherits"),
			SessionID: rapid.Uint64().Draw(t, "meeting"),
			Left:      drawRuns(t, "left"),
		}
		got, err := ReadReply(want.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, sameMessage); diff != "" {
			t.Fatal(diff)
		}
	})
}

func TestReadRejectsInvalidEncoding(t *testing.T) {
	whole := (&Message{Kind: Claim, Boot: 3, Wanted: []ring.Partition{1, 2}}).Append(nil)
	for name, b := range map[string][]byte{
		"nothing": {}, "less": whole[:len(whole)-1], "more": append(whole, 0),
		"an unknown stage": (&Message{Stage: stages}).Append(nil),
		"a state record":   (&Message{Kind: Claim}).AppendRecord(nil),
	} {
		if m, err := readMessage(b); !errors.Is(err, ErrMessage) {
			t.Errorf("ReadMessage of %s = %+v, %v; want ErrMessage", name, m, err)
		}
	}
	bad := (&Reply{Partitions: []PartitionInfo{{Status: statuses}}}).Append(nil)
	if r, err := ReadReply(bad); !errors.Is(err, ErrMessage) {
		t.Errorf("ReadReply of an unknown status = %+v, %v; want ErrMessage", r, err)
	}
	high := (&Reply{Partitions: []PartitionInfo{{Term: maxTerm + 1}}}).Append(nil)
	if r, err := ReadReply(high); !errors.Is(err, ErrMessage) {
		t.Errorf("ReadReply of a term that no partition has = %+v, %v; want ErrMessage", r, err)
	}
}

func FuzzReadMessage(f *testing.F) {
	f.Add((&Message{Kind: Claim, Boot: 3, Wanted: []ring.Partition{1, 2, 90}, MissingVoters: []Incarnation{{ID: "a", Boot: 1}}}).Append(nil))
	f.Add((&Message{Kind: Handoff, Parts: []Parcel{{
		Partition: 4, Term: 2, Round: 7, Chunks: 1, States: []store.State{{Key: "k", Limit: bucket.Limit{Burst: 5}, Debt: 3}},
		IDs: []store.ChargedID{{Key: "k", ID: "i"}},
	}}}).Append(nil))
	f.Add(fullMessage(f).Append(nil))
	f.Add(historyMessage().Append(nil))
	slot := store.Reserved{
		Key: "k", ID: "i", Limit: bucket.Limit{Burst: 5, Window: bucket.Concurrency}, Cost: 2, Round: 1, Left: time.Second,
	}
	f.Add((&Message{Kind: Replicate, Parts: []Parcel{{
		Changes:  []store.Change{{Key: "k", Limit: slot.Limit, Reserved: []store.Reserved{slot}}},
		Reserved: []store.Reserved{slot},
	}}}).Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := readMessage(b)
		if err != nil {
			return
		}
		again, err := readMessage(m.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(m, again, sameMessage); diff != "" {
			t.Error(diff)
		}
	})
}

func FuzzReadReply(f *testing.F) {
	f.Add((&Reply{Known: true, Partitions: []PartitionInfo{{Partition: 3, Status: WillKeep, Term: 9, Holder: "b"}, {Holder: "b"}}}).Append(nil))
	f.Add(fullReply(f).Append(nil))
	f.Add((&Reply{Taken: []ring.Partition{1}, Partial: []ring.Partition{2}, Rejected: []ring.Partition{3}}).Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := ReadReply(b)
		if err != nil {
			return
		}
		again, err := ReadReply(r.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(r, again, sameMessage); diff != "" {
			t.Error(diff)
		}
	})
}
