package peer

import (
	"bytes"
	"encoding/hex"
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

var update = flag.Bool("update", false, "rewrite testdata")

var (
	anyText   = rapid.StringN(0, 20, bucket.MaxID)
	anyKey    = rapid.StringN(1, 200, bucket.MaxKey)
	anyAmount = rapid.Int64Min(0)
	anyName   = rapid.SampledFrom([]ring.Member{"", "a", "b", "node-c.example:7947"})
)

var anyRequest = rapid.Custom(func(t *rapid.T) protocol.Request {
	req := protocol.Request{
		Op:       rapid.SampledFrom([]protocol.Op{0, 1, 2, 3, 4, 5, 6, 7, 9, 10, 15}).Draw(t, "op"),
		Epoch:    rapid.Uint64().Draw(t, "epoch"),
		Holder:   anyName.Draw(t, "holder"),
		Hop:      rapid.Uint8().Draw(t, "hop"),
		Wait:     time.Duration(rapid.Int64Min(1).Draw(t, "wait")),
		Hold:     rapid.Uint64().Draw(t, "hold"),
		Kept:     anyAmount.Draw(t, "rest"),
		Returned: anyAmount.Draw(t, "back"),
		Lease:    time.Duration(anyAmount.Draw(t, "lease")),
		Ticket:   rapid.Uint64().Draw(t, "ticket"),
		Serial:   rapid.Uint64().Draw(t, "serial"),

		Borrower: anyText.Draw(t, "borrower"),
	}
	if req.Op == protocol.OpCoreMessage {
		req.Body = rapid.SliceOfN(rapid.Byte(), 1, 300).Draw(t, "body")
	} else {
		req.Checks = rapid.SliceOfN(anyCheck, 1, 5).Draw(t, "checks")
	}
	return req
})

var anyCheck = rapid.Custom(func(t *rapid.T) protocol.Check {
	return protocol.Check{
		Partition: ring.Partition(rapid.Uint16().Draw(t, "partition")),
		Term:      protocol.Term(rapid.Uint64().Draw(t, "term")),
		Outcome:   bucket.Outcome(rapid.IntRange(0, 2).Draw(t, "outcome")),
		BlockFor:  time.Duration(anyAmount.Draw(t, "block_for")),
		Renew:     time.Duration(rapid.Int64Range(0, int64(bucket.MaxReserve)).Draw(t, "renew")),

		AllPartitions: rapid.Bool().Draw(t, "all_partitions"),
		Request: bucket.Request{
			Key: anyKey.Draw(t, "key"),
			Limit: bucket.Limit{
				Tokens: rapid.Int64().Draw(t, "tokens"), Per: time.Duration(rapid.Int64().Draw(t, "per")),
				Burst: rapid.Int64().Draw(t, "burst"), Queue: rapid.Int64().Draw(t, "queue"),
				Window: rapid.SampledFrom([]bucket.Window{0, 1, 2, 3, 4, 5, 6, 7, 9}).Draw(t, "window"), Zone: anyText.Draw(t, "zone"),
				Ban: bucket.Ban{
					First: time.Duration(rapid.Int64().Draw(t, "ban_first")), Max: time.Duration(rapid.Int64().Draw(t, "ban_max")),
				},
			},
			Cost:       rapid.Int64Range(0, bucket.MaxQuota).Draw(t, "cost"),
			ID:         anyText.Draw(t, "id"),
			Reserve:    time.Duration(rapid.Int64Range(0, int64(bucket.MaxReserve)).Draw(t, "reserve")),
			OnLost:     bucket.OnLost(rapid.IntRange(0, 2).Draw(t, "on_lost")),
			Durability: bucket.Durability(rapid.IntRange(0, 2).Draw(t, "durability")),
			ColdStart:  bucket.ColdStart(rapid.IntRange(0, 1).Draw(t, "cold_start")),
			Served:     rapid.Bool().Draw(t, "served"),

			HasMaxDelay: rapid.Bool().Draw(t, "has_max_delay"), MaxDelay: time.Duration(rapid.Int64().Draw(t, "max_delay")),
		},
	}
})

var anyDecision = rapid.Custom(func(t *rapid.T) bucket.Decision {
	d := bucket.Decision{
		Allowed: rapid.Bool().Draw(t, "allowed"), Degraded: rapid.Bool().Draw(t, "degraded"),
		Source: bucket.Source(rapid.IntRange(0, 3).Draw(t, "source")), Remaining: anyAmount.Draw(t, "remaining"),
		RetryAfter: time.Duration(anyAmount.Draw(t, "retry_after")), ResetAfter: time.Duration(anyAmount.Draw(t, "reset_after")),
		Reserved: anyAmount.Draw(t, "reserved"),
		TooLate:  rapid.Bool().Draw(t, "too_late"),
		Banned:   rapid.Bool().Draw(t, "banned"),
		Delay:    time.Duration(anyAmount.Draw(t, "delay")), Node: string(rapid.SampledFrom([]ring.Member{"b", "c"}).Draw(t, "node")),
	}
	if d.Source == bucket.FromDegraded && !d.Degraded && !d.Allowed { // on the wire, these fields stand for unknown spending
		d.Degraded, d.Undecided = true, true
	}
	return d
})

// anyCompletedRequest has a valid response from b.
var anyCompletedRequest = rapid.Custom(func(t *rapid.T) protocol.Request {
	req := anyRequest.Draw(t, "ask")
	req.Response = protocol.Response{
		Status: protocol.ResponseStatus(rapid.IntRange(0, 2).Draw(t, "status")),
		Term:   protocol.Term(rapid.Uint64().Draw(t, "term")), Epoch: rapid.Uint64().Draw(t, "epoch"),
		Ticket: rapid.Uint64().Draw(t, "ticket"), MayCacheDenial: rapid.Bool().Draw(t, "denying"),
		PendingCharges: anyAmount.Draw(t, "pending_charges"), MayRefund: rapid.Bool().Draw(t, "may_refund"),
		Failure: protocol.ReplicaFailure(rapid.IntRange(0, 2).Draw(t, "failure")),
	}
	if body := rapid.SliceOfN(rapid.Byte(), 0, 300).Draw(t, "body"); req.Op == protocol.OpCoreMessage && len(body) > 0 {
		req.Response.Body = body
	}
	switch req.Response.Status {
	case protocol.Decided:
		req.Response.Leased, req.Response.SetAside = anyAmount.Draw(t, "held"), anyAmount.Draw(t, "next")
		req.Response.Lease = time.Duration(anyAmount.Draw(t, "lent for"))
		req.Response.Holder = rapid.SampledFrom([]ring.Member{"b", "c"}).Draw(t, "holder")
		for i := range req.Checks {
			if hasDecisions(req.Op) {
				req.Checks[i].Decision = anyDecision.Draw(t, "decision")
			}
			if req.Op == protocol.OpSettle {
				req.Checks[i].Settled = bucket.Settled{
					Known: rapid.Bool().Draw(t, "known"), Reserved: anyAmount.Draw(t, "reserved"), Charged: anyAmount.Draw(t, "charged"),
				}
			}
		}
	case protocol.NotHolder:
		req.Response.Holder = anyName.Draw(t, "holder")
	case protocol.Invalid:
		req.Response.Reason = anyText.Draw(t, "reason")
		req.Response.Code = protocol.ErrorCode(rapid.Uint8().Draw(t, "flaw"))
	}
	return req
})

func requestToProto(req *protocol.Request) *peerpb.Ask {
	p := &peerpb.Ask{
		Op: peerpb.Op(req.Op), Epoch: req.Epoch, Holder: string(req.Holder), Hop: uint32(req.Hop), WaitNs: int64(req.Wait), Hold: req.Hold,
		Body: req.Body, Rest: req.Kept, Back: req.Returned, LeaseNs: int64(req.Lease), Ticket: req.Ticket, Serial: req.Serial, Borrower: req.Borrower,
	}
	for _, c := range req.Checks {
		r := c.Request
		p.Checks = append(p.Checks, &peerpb.Check{
			Partition: uint32(c.Partition), Term: uint64(c.Term), Key: r.Key, Cost: r.Cost, Id: r.ID,
			Limit: &peerpb.Limit{
				Tokens: r.Limit.Tokens, PerNs: int64(r.Limit.Per), Burst: r.Limit.Burst, Queue: r.Limit.Queue,
				Window: peerpb.Window(r.Limit.Window), Zone: r.Limit.Zone, BanFirstNs: int64(r.Limit.Ban.First),
				BanMaxNs: int64(r.Limit.Ban.Max),
			},
			OnLost: peerpb.OnLost(r.OnLost), Durability: peerpb.Durability(r.Durability), ColdStart: peerpb.ColdStart(r.ColdStart),
			ReserveNs: int64(r.Reserve), Served: r.Served, HasMaxDelay: r.HasMaxDelay, MaxDelayNs: int64(r.MaxDelay),
			Outcome: peerpb.Outcome(c.Outcome), BlockForNs: int64(c.BlockFor), RenewNs: int64(c.Renew), AllPartitions: c.AllPartitions,
		})
	}
	return p
}

func requestFromProto(p *peerpb.Ask) protocol.Request {
	req := protocol.Request{
		Op: protocol.Op(p.Op), Epoch: p.Epoch, Holder: ring.Member(p.Holder), Hop: uint8(p.Hop), Wait: time.Duration(p.WaitNs),
		Hold: p.Hold, Body: p.Body, Kept: p.Rest, Returned: p.Back, Lease: time.Duration(p.LeaseNs),
		Ticket: p.Ticket, Serial: p.Serial, Borrower: p.Borrower,
	}
	for _, c := range p.Checks {
		l := c.GetLimit()
		req.Checks = append(req.Checks, protocol.Check{
			Partition: ring.Partition(c.Partition), Term: protocol.Term(c.Term), Outcome: bucket.Outcome(c.Outcome),
			BlockFor: time.Duration(c.BlockForNs), Renew: time.Duration(c.RenewNs), AllPartitions: c.AllPartitions,
			Request: bucket.Request{
				Key: c.Key, Cost: c.Cost, ID: c.Id,
				Limit: bucket.Limit{
					Tokens: l.GetTokens(), Per: time.Duration(l.GetPerNs()), Burst: l.GetBurst(), Queue: l.GetQueue(),
					Window: bucket.Window(l.GetWindow()), Zone: l.GetZone(),
					Ban: bucket.Ban{First: time.Duration(l.GetBanFirstNs()), Max: time.Duration(l.GetBanMaxNs())},
				},
				OnLost: bucket.OnLost(c.OnLost), Durability: bucket.Durability(c.Durability), ColdStart: bucket.ColdStart(c.ColdStart),
				Reserve: time.Duration(c.ReserveNs), Served: c.Served, HasMaxDelay: c.HasMaxDelay, MaxDelay: time.Duration(c.MaxDelayNs),
			},
		})
	}
	return req
}

func responseToProto(req *protocol.Request) *peerpb.Answer {
	p := &peerpb.Answer{
		Status: peerpb.Status(req.Response.Status), Holder: string(req.Response.Holder), Term: uint64(req.Response.Term), Epoch: req.Response.Epoch,
		Reason: req.Response.Reason, Flaw: uint32(req.Response.Code), Body: req.Response.Body, Held: req.Response.Leased, Next: req.Response.SetAside,
		LeaseNs: int64(req.Response.Lease), Ticket: req.Response.Ticket, Denying: req.Response.MayCacheDenial,
		Failure: peerpb.ReplicaFailure(req.Response.Failure), PendingCharges: req.Response.PendingCharges, MayRefund: req.Response.MayRefund,
	}
	if req.Response.Status == protocol.Decided && req.Response.Holder == "b" {
		p.Holder = ""
	}
	if req.Response.Status == protocol.Decided && req.Op == protocol.OpSettle {
		for _, c := range req.Checks {
			p.Settled = append(p.Settled, &peerpb.Settled{Known: c.Settled.Known, Reserved: c.Settled.Reserved, Charged: c.Settled.Charged})
		}
	}
	if req.Response.Status != protocol.Decided || !hasDecisions(req.Op) {
		return p
	}
	for _, c := range req.Checks {
		d := c.Decision
		p.Decisions = append(p.Decisions, &peerpb.Decision{
			Allowed: d.Allowed, Degraded: d.Degraded, Source: peerpb.Source(d.Source), Remaining: d.Remaining,
			RetryAfterNs: int64(d.RetryAfter), ResetAfterNs: int64(d.ResetAfter), DelayNs: int64(d.Delay),
			Node: strings.TrimPrefix(d.Node, "b"), Reserved: d.Reserved, TooLate: d.TooLate, Banned: d.Banned, Undecided: d.Undecided,
		})
	}
	return p
}

func TestRequestCodecMatchesGenerated(t *testing.T) {
	testtier.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		reqs := rapid.SliceOfN(anyRequest, 1, 4).Draw(t, "asks")
		seq := rapid.Uint64Min(1).Draw(t, "seq")
		got, want := appendSeq(nil, seq), &peerpb.Frame{Seq: seq}
		for i := range reqs {
			got = appendRequest(got, &reqs[i], reqs[i].Wait)
			want.Asks = append(want.Asks, requestToProto(&reqs[i]))
			if size, err := maxEncodedSize(&reqs[i]); err != nil || size < proto.Size(want.Asks[i])+4 {
				t.Errorf("maxEncodedSize: %d bytes, %v, want at least %d", size, err, proto.Size(want.Asks[i])+4)
			}
		}
		if diff := cmp.Diff(got, marshal(t, want)); diff != "" {
			t.Fatalf("bytes of %+v (-got +generated):\n%s", reqs, diff)
		}
		var f frame
		r := responder{me: &identity{self: helloOf("b"), handler: allowAll{}}}
		if err := f.split(got); err != nil || f.seq != seq {
			t.Fatalf("split: %v, seq %d, want %d", err, f.seq, seq)
		}
		if err := r.decode(f.requests); err != nil || len(r.bad) > 0 {
			t.Fatalf("decode: %v, %v", err, r.bad)
		}
		if diff := cmp.Diff(r.requests, reqs, ignoreDone, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("requests read back (-got +want):\n%s", diff)
		}
	})
}

func TestResponseCodecMatchesGenerated(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := anyCompletedRequest.Draw(t, "answered")
		b := appendResponse(nil, &want, "b")
		if diff := cmp.Diff(b, marshal(t, &peerpb.Frame{Answers: []*peerpb.Answer{responseToProto(&want)}})); diff != "" {
			t.Fatalf("bytes (-got +generated):\n%s", diff)
		}
		var f frame
		if err := f.split(b); err != nil {
			t.Fatalf("split: %v", err)
		}
		got := cloneRequest(&want)
		got.Response = protocol.Response{Reason: "an older answer"}
		for i := range got.Checks {
			if got.Op == protocol.OpTake && want.Response.Status == protocol.Decided {
				got.Checks[i].Decision = bucket.Decision{Degraded: true, Node: "old"}
			}
		}
		if err := decodeResponse(f.responses[0], &got, "b"); err != nil {
			t.Fatalf("decodeResponse: %v", err)
		}
		if diff := cmp.Diff(got, want, ignoreDone); diff != "" {
			t.Errorf("response read back (-got +want):\n%s", diff)
		}
	})
}

func TestHelloCodecMatchesGenerated(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := protocol.Hello{
			Protocol: rapid.Uint32().Draw(t, "protocol"), Label: anyText.Draw(t, "label"), Ring: anyText.Draw(t, "ring"),
			ID: "b", Boot: rapid.Uint64().Draw(t, "boot"), Newest: rapid.Uint32().Draw(t, "newest"),
		}
		b := helloFrame(want)
		if diff := cmp.Diff(b, marshal(t, &peerpb.Frame{Hello: toProto(want)})); diff != "" {
			t.Fatalf("bytes (-got +generated):\n%s", diff)
		}
		var f frame
		if err := f.split(b); err != nil {
			t.Fatal(err)
		}
		got, err := f.opening()
		if diff := cmp.Diff(got, want); err != nil || diff != "" {
			t.Errorf("opening: %v (-got +want):\n%s", err, diff)
		}
	})
}

func marshal(t *rapid.T, m proto.Message) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// The encoding must be stable across releases.
func TestGoldenFrames(t *testing.T) {
	req := newRequest("tenant/42", 50*time.Millisecond)
	req.Epoch, req.Hold, req.Checks[0].Term = 0x0102030405060708, 300, 5
	req.Response = protocol.Response{Holder: "b", Term: 5, Epoch: 9}
	req.Checks[0].Decision = bucket.Decision{RetryAfter: bucket.Never, ResetAfter: time.Second}
	lent := newRequest("tenant/42", 50*time.Millisecond)
	lent.Op, lent.Hold, lent.Kept, lent.Returned = protocol.OpLend, 301, 7, 2
	lent.Response = protocol.Response{Holder: "b", Term: 5, Leased: 400, SetAside: 30}
	control := newControl([]byte("what one core says"), 50*time.Millisecond)
	control.Response = protocol.Response{Holder: "b", Body: []byte("what the other does")}
	settled := newRequest("tenant/42", 50*time.Millisecond)
	settled.Op, settled.Checks[0].Request.ID, settled.Checks[0].Request.Reserve = protocol.OpSettle, "req-1", time.Second
	settled.Response, settled.Checks[0].Settled = protocol.Response{Holder: "b", Term: 5}, bucket.Settled{Known: true, Reserved: 300, Charged: 7}
	banned := newRequest("login/ann", 50*time.Millisecond)
	banned.Checks[0].Request.Limit = bucket.Limit{
		Window: bucket.Sliding, Burst: 5, Per: time.Minute, Ban: bucket.Ban{First: time.Second, Max: time.Hour},
	}
	banned.Response, banned.Checks[0].Decision = protocol.Response{Holder: "b"}, bucket.Decision{Banned: true, RetryAfter: time.Second}
	counted, blocked := cloneRequest(settled), cloneRequest(req)
	counted.Checks[0].Outcome = bucket.Counted
	blocked.Op, blocked.Checks[0].BlockFor = protocol.OpBlock, time.Minute
	moved := &protocol.Request{Response: protocol.Response{Status: protocol.NotHolder, Holder: "c", Term: 6}}
	hello := helloOf("a")
	hello.Protocol = 4 // the recorded bytes must not follow the current version
	frames := [][]byte{
		helloFrame(hello),
		appendRequest(appendSeq(nil, 1), req, 49*time.Millisecond),
		appendInvalid(appendResponse(appendResponse(appendSeq(nil, 1), req, "b"), moved, "b"), "key is empty"),
		appendRequest(appendSeq(nil, 1), control, 49*time.Millisecond),
		appendResponse(appendSeq(nil, 1), control, "b"),
		appendRequest(appendSeq(nil, 2), lent, 49*time.Millisecond),
		appendResponse(appendSeq(nil, 2), lent, "b"),
		appendRequest(appendSeq(nil, 3), settled, 49*time.Millisecond),
		appendResponse(appendSeq(nil, 3), settled, "b"),
		appendRequest(appendSeq(nil, 4), banned, 49*time.Millisecond),
		appendResponse(appendSeq(nil, 4), banned, "b"),
		appendRequest(appendSeq(nil, 5), &counted, 49*time.Millisecond),
		appendRequest(appendSeq(nil, 6), &blocked, 49*time.Millisecond),
		appendResponse(appendSeq(nil, 6), &blocked, "b"),
	}
	var got strings.Builder
	for _, f := range frames {
		got.WriteString(hex.EncodeToString(f) + "\n")
	}
	const file = "testdata/frames.hex"
	if *update {
		if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if diff := cmp.Diff(got.String(), string(want)); err != nil || diff != "" {
		t.Errorf("%v (-got +want):\n%s", err, diff)
	}
}

// Requests decode as in the generated code, and each gets one valid response.
func FuzzAsks(f *testing.F) {
	for _, seed := range []*peerpb.Frame{
		{},
		{Hello: toProto(helloOf("a"))},
		{Seq: 1, Asks: []*peerpb.Ask{rawRequest("k"), {}, rawRequest("")}},
		{Seq: 1, Answers: []*peerpb.Answer{{}}},
		{Seq: 1, Asks: []*peerpb.Ask{{Op: 7, WaitNs: 1, Checks: []*peerpb.Check{{Key: "k", Id: "i", ReserveNs: 1}}}}},
		{
			Seq: 1, Asks: []*peerpb.Ask{
				{
					Op: 15, WaitNs: 1, Checks: []*peerpb.Check{
						{Key: "k", Outcome: 1, BlockForNs: 1, Limit: &peerpb.Limit{Window: 9, BanMaxNs: 1}},
					},
				},
			},
		},
		{Seq: 1, Asks: []*peerpb.Ask{{Op: 3, WaitNs: 1, Body: []byte("told")}, {Op: 3, WaitNs: 1}, rawRequest("k")}},
	} {
		b, _ := proto.Marshal(seed)
		f.Add(b)
	}
	f.Add([]byte{2 << 3, 1, 3<<3 | 2, 3, 6<<3 | 2, 200, 1})
	f.Add([]byte{2 << 3, 1, 3<<3 | 2, 2, 6<<3 | 3, 6<<3 | 4})
	f.Fuzz(func(t *testing.T, b []byte) {
		r := responder{me: &identity{self: helloOf("b"), handler: allowAll{}}, next: 1}
		err := r.handle(b)
		var in peerpb.Frame
		if proto.Unmarshal(b, &in) == nil {
			compareRequests(t, &r, &in, err)
		}
		if err != nil {
			return
		}
		n := 0
		for r.more() {
			var answers peerpb.Frame
			if err := proto.Unmarshal(r.encode(nil), &answers); err != nil || answers.Seq != uint64(1+n) {
				t.Errorf("responses to %d requests from %d on are a frame with number %d, %v", len(r.frame.requests), 1+n, answers.Seq, err)
			}
			n += len(answers.Answers)
		}
		if n != len(r.frame.requests) {
			t.Errorf("%d requests got %d responses", len(r.frame.requests), n)
		}
	})
}

// compareRequests compares r's result and error with the generated decoder's frame.
func compareRequests(t *testing.T, r *responder, in *peerpb.Frame, err error) {
	if err != nil {
		wrong := in.Hello != nil || len(in.Answers) > 0 || len(in.Asks) > 0 && in.Seq != 1 || len(in.Asks) > maxItems
		checks := 0
		for _, a := range in.Asks {
			checks += len(a.Checks)
		}
		if !wrong && checks <= maxItems {
			t.Errorf("a valid frame was rejected with %v", err)
		}
		return
	}
	good, bad := r.requests, r.bad
	for i, a := range in.Asks {
		if len(bad) > 0 && bad[0].index == i {
			bad = bad[1:]
			continue
		}
		if diff := cmp.Diff(good[0], requestFromProto(a), ignoreDone, ignoreResponses, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("request %d (-got +generated):\n%s", i, diff)
		}
		good = good[1:]
	}
}

// Accepted responses decode as in the generated code.
func FuzzAnswers(f *testing.F) {
	for _, seed := range []*peerpb.Answer{
		{},
		{Status: 1, Holder: "c"},
		{Status: 2, Reason: "bad"},
		{Status: 2, Flaw: 1000},
		{Decisions: []*peerpb.Decision{{Allowed: true}, {Remaining: 3, Node: "c"}}},
		{Body: []byte("told")},
		{Settled: []*peerpb.Settled{{Known: true, Reserved: 7}, {Charged: 1}}},
	} {
		b, _ := proto.Marshal(&peerpb.Frame{Seq: 1, Answers: []*peerpb.Answer{seed}})
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var fr frame
		if fr.split(b) != nil || len(fr.responses) == 0 {
			return
		}
		req := newRequest("k", time.Second)
		req.Checks = append(req.Checks, req.Checks[0])
		if len(b)%2 == 0 {
			req = newControl([]byte("tell"), time.Second)
		} else if len(b)%3 == 0 {
			req.Op = protocol.OpSettle
		}
		if decodeResponse(fr.responses[0], req, "b") != nil {
			return
		}
		var want peerpb.Answer
		if err := proto.Unmarshal(fr.responses[0], &want); err != nil {
			t.Fatalf("the generated code rejects a response that decodeResponse accepts: %v", err)
		}
		got := responseToProto(req)
		want.Flaw = min(want.Flaw, 255) // unknown error codes must not wrap to known ones
		want.Failure = peerpb.ReplicaFailure(min(uint32(want.Failure), uint32(protocol.JournalFailed)))
		if want.Status == 0 && want.Holder == "b" {
			want.Holder = ""
		}
		for _, d := range want.Decisions {
			d.ProtoReflect().SetUnknown(nil) // without its unknown fields, a decision may be empty, and is then ignored
			if d.Undecided {
				d.Degraded = true
			}
			d.Node = strings.TrimPrefix(d.Node, "b")
		}
		for _, d := range got.Decisions {
			d.Node = strings.TrimPrefix(d.Node, "b")
		}
		if diff := cmp.Diff(got, &want, protocmp.Transform(), protocmp.IgnoreEmptyMessages(), protocmp.IgnoreUnknown()); diff != "" {
			t.Errorf("response (-got +generated):\n%s", diff)
		}
	})
}

// A denial carries the number of tokens that other reservations may return.
func TestReservedWire(t *testing.T) {
	want := bucket.Decision{Remaining: 3, RetryAfter: time.Hour, Node: "b", Reserved: 41}
	var got bucket.Decision
	c := cursor{b: appendDecision(nil, &want, "b")}
	if tag := c.next(); tag != 6<<3|asBytes {
		t.Fatalf("tag %d", tag)
	}
	if err := decodeDecision(c.bytes(), &got, "b"); err != nil || got != want {
		t.Errorf("%+v, %v, want %+v", got, err, want)
	}
}

func TestVarintMatchesProtowire(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := bytes.Repeat([]byte{rapid.ByteMin(0x80).Draw(t, "continued")}, rapid.IntRange(0, 11).Draw(t, "length"))
		b = append(b, rapid.SliceOfN(rapid.Byte(), 0, 2).Draw(t, "end")...)
		want, n := protowire.ConsumeVarint(b)
		c := cursor{b: b}
		if got := c.varint(); got != want || c.bad != (n < 0) || n > 0 && c.at != n {
			t.Fatalf("%x is read as %d of %d bytes, bad: %v; package protowire reads %d of %d", b, got, c.at, c.bad, want, n)
		}
	})
}
