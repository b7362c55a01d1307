package override

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/ledger"
)

// Entries are stored in a ledger.Map, a node's copy of the cluster's replicated settings.

// amounts are in the order of strictness, the strictest first.
func amounts() []bucket.Limit {
	return []bucket.Limit{
		{Window: bucket.DenyAll},
		{Burst: 100, Window: bucket.Month, Zone: "Asia/Tokyo"},
		{Burst: 100, Window: bucket.Month, Per: 14 * 24 * time.Hour},
		{Burst: 100, Window: bucket.Day},
		{Burst: 100, Window: bucket.Sliding, Per: time.Hour},
		{Tokens: 50, Per: time.Minute, Burst: 50, Ban: bucket.Ban{First: time.Minute, Max: time.Hour}},
		{Tokens: 100, Per: time.Minute, Burst: 100},
		{Tokens: 100, Per: time.Minute, Burst: 200},
		{},
	}
}

// drawParts draws at least one part. Values are prefixes of each other, and have the bytes that
// keys use as lengths and bounds.
func drawParts(t *rapid.T) (parts []keyparts.Part) {
	names := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"identity.id", keyparts.Tier, "model"}), 1, 3, rapid.ID).Draw(t, "names")
	slices.Sort(names)
	for _, name := range names {
		value := rapid.SampledFrom([]string{"a", "a\x01a", strings.Repeat("\xff", 255)}).Draw(t, "value")
		parts = append(parts, keyparts.Part{Name: name, Value: value})
	}
	return parts
}

// modelAmount is Amount by the rules in the package comment.
func modelAmount(all map[string]Entry, now time.Time, b Bucket) bucket.Limit {
	amount, best, granted := b.Configured, []int{}, int64(0)
	for _, e := range all {
		lacks := func(p keyparts.Part) bool { return !slices.Contains(b.Parts, p) }
		if e.Limit != "a" || slices.ContainsFunc(e.Selector, lacks) || !e.Until.IsZero() && !e.Until.After(now) {
			continue
		}
		if e.Amount.Burst > 0 && e.IsMoney != b.IsMoney {
			continue
		}
		if e.IsGrant() {
			granted += e.Amount.Burst
			continue
		}
		if !b.Takes(e.Amount) || b.IsOfTier && b.Configured == amounts()[0] && e.Selector[0].Name == "model" {
			continue
		}
		own := len(slices.DeleteFunc(slices.Clone(e.Selector), func(p keyparts.Part) bool { return p.Name == keyparts.Tier }))
		if rank := []int{own, len(e.Selector), -slices.Index(amounts(), e.Amount)}; slices.Compare(rank, best) > 0 {
			best, amount = rank, e.Amount
		}
	}
	if amount.Window == bucket.Month || amount.Window == bucket.Day || amount.Window == bucket.Sliding {
		amount.Burst += granted
	}
	return amount
}

// The most specific override wins, the strictest among equals, and all grants add to a quota.
// Entries keep all their fields.
func TestAmountIsThatOfTheModel(t *testing.T) {
	now := time.Unix(1000, 0).UTC()
	rapid.Check(t, func(t *rapid.T) {
		var m ledger.Map
		m.Merge(ledger.Entry{Key: "k1"}, ledger.Entry{Key: "p"})
		all := map[string]Entry{}
		for i := range rapid.IntRange(0, 30).Draw(t, "entries") {
			e := Entry{
				Limit: rapid.SampledFrom([]string{"a", "ab"}).Draw(t, "limit"), Selector: drawParts(t), Who: "bo",
				Why: "<b>\n", At: time.Unix(0, int64(i+1)).UTC(),
				ID: rapid.SampledFrom([]string{"", "", "1", "2"}).Draw(t, "id"), Amount: rapid.SampledFrom(amounts()).Draw(t, "amount"),
				Until: rapid.SampledFrom([]time.Time{{}, now, now.Add(1)}).Draw(t, "until"),
			}
			if e.IsGrant() {
				e.Amount = bucket.Limit{Burst: 1 << i}
			}
			e.IsMoney = e.Amount.Burst > 0 && rapid.Bool().Draw(t, "money")
			stored := e.Encode()
			stored.Stamp = e.At.UnixNano()
			if read, ok := Decode(stored); !ok || !cmp.Equal(read, e) {
				t.Fatalf("decoded %+v, %v; want %+v", read, ok, e)
			}
			all[stored.Key] = e
			if rapid.IntRange(0, 5).Draw(t, "removed") == 0 {
				stored.State = ledger.Removed
				delete(all, stored.Key)
			}
			m.Merge(stored)
		}
		parts, configured := drawParts(t), rapid.SampledFrom(amounts()).Draw(t, "configured")
		unfit := rapid.SampledFrom(amounts()).Draw(t, "unfit")
		b := Bucket{
			parts, configured, rapid.Bool().Draw(t, "of tier"), func(l bucket.Limit) bool { return l != unfit },
			rapid.Bool().Draw(t, "counts money"),
		}
		want := modelAmount(all, now, b)
		if got := Of(m.View(), "a").Amount(now.UnixNano(), b); got != want {
			t.Errorf("Amount is %v, want %v", got, want)
		}
		x := Of(m.View(), "a").Explain(now.UnixNano(), b)
		sources := configured
		if x.Override != nil {
			sources = x.Override.Amount
		}
		for _, g := range x.Grants {
			sources.Burst += g.Amount.Burst
		}
		if x.Amount != want || sources != want {
			t.Errorf("Explain has %v from sources that give %v, want %v", x.Amount, sources, want)
		}
	})
}

// An amount with a ban has a stable format, which begins with a number that older releases reject.
func TestFormatWithBan(t *testing.T) {
	e := Entry{Amount: bucket.Limit{Burst: 5, Ban: bucket.Ban{First: 2, Max: 3}}, Who: "bo"}
	const want = "\xfd\xff\xff\xff\xff\xff\xff\xff\xff\x01\x02\x03\x00\x00\x05\x00\x00\x00\x02bo\x00"
	older := reader{text: want}
	older.number()
	if e.Encode().Value != want || !older.isBad {
		t.Errorf("got %q, want %q; rejected by older releases: %v", e.Encode().Value, want, older.isBad)
	}
}

// Saved overrides keep their meaning in later releases.
func TestFormat(t *testing.T) {
	e := Entry{
		Limit: "tokens", Selector: []keyparts.Part{{Name: "model", Value: "x"}, {Name: "identity.id", Value: "ann"}},
		Amount: bucket.Limit{Burst: 300, Window: bucket.Day, Zone: "Asia/Tokyo"}, Who: "bo", Why: "launch", Until: time.Unix(1, 0),
	}
	want := ledger.Entry{
		Key:   "o\x06tokens\x12\x0bidentity.id\x05model\x03ann\x01x",
		Value: "\x00\x00\xac\x02\x00\x03\x0aAsia/Tokyo\x02bo\x06launch", Until: 1e9,
	}
	if got := e.Encode(); got != want {
		t.Errorf("got %q, want %q", fmt.Sprint(got), fmt.Sprint(want))
	}
}

// An entry that is cut off has no effect, and hides no other one.
func TestDamagedEntries(t *testing.T) {
	parts := []keyparts.Part{{Name: "identity.id", Value: "ann"}}
	good := (&Entry{Limit: "a", Selector: parts, Amount: amounts()[2]}).Encode()
	var m ledger.Map
	for n := range len(good.Key) {
		m.Merge(ledger.Entry{Key: good.Key[:n], Value: good.Value})
		if _, ok := Decode(ledger.Entry{Key: good.Key[:n], Value: good.Value}); ok {
			t.Errorf("the key %q is decoded", good.Key[:n])
		}
	}
	m.Merge(ledger.Entry{Key: good.Key + "1", Value: "\x00\x00\x05"}, good)
	if got := Of(m.View(), "a").Amount(0, Bucket{Parts: parts}); got != amounts()[2] {
		t.Errorf("got %v, want %v", got, amounts()[2])
	}
}

func BenchmarkAmount(b *testing.B) {
	const callers = 100_000
	var m ledger.Map
	parts, entries := make([][]keyparts.Part, callers), make([]ledger.Entry, callers)
	for i := range parts {
		parts[i] = []keyparts.Part{{Name: "identity.id", Value: fmt.Sprint("user-", i)}}
		entries[i] = (&Entry{
			Limit: "tokens", Selector: parts[i], Amount: bucket.Limit{Burst: int64(1000 + i), Window: bucket.Day},
		}).Encode()
	}
	m.Merge(entries...)
	set := Of(m.View(), "tokens")
	b.ReportAllocs()
	for i := 0; b.Loop(); i = (i + 7919) % callers {
		if got := set.Amount(0, Bucket{Parts: parts[i]}); got.Burst != int64(1000+i) {
			b.Fatalf("caller %d has %v", i, got)
		}
	}
}
