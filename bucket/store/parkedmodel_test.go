package store

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"pgregory.net/rapid"
)

// A key that switches limits must keep its spend under each quota.

// A replicaPair is the holder of partition 0 and its heir.
type replicaPair struct {
	t            rapid.TB
	holder, heir *Store
	now          bucket.Instant
}

// pairEpoch is two days before the end of a month.
func pairEpoch() time.Time { return time.Date(2027, 3, 29, 12, 0, 0, 0, time.UTC) }

func newPair(t rapid.TB) *replicaPair {
	p := &replicaPair{t: t}
	p.holder, p.heir = p.newStore(), p.newStore()
	p.holder.Track(true)
	return p
}

func (p *replicaPair) newStore() *Store {
	s, err := New(Config{Partitions: 1, Epoch: pairEpoch()})
	p.must(err)
	return s
}

func (p *replicaPair) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *replicaPair) copyOf(from *Store) *Store {
	to := p.newStore()
	p.must(to.Import(p.now, 0, from.Export(p.now, 0)))
	p.must(to.ImportReserved(p.now, 0, from.ExportReserved(p.now, 0)))
	return to
}

// move starts a new holder from a copy: of the holder for a handoff or restart, or of the heir for
// a failover.
func (p *replicaPair) move(from *Store) {
	p.holder = p.copyOf(from)
	p.heir = p.copyOf(p.holder)
	p.holder.Track(true)
}

func (p *replicaPair) replicate(changes []Change) {
	for i := range changes {
		c, apply := &changes[i], p.heir.Follow
		if c.Replaces {
			apply = p.heir.Replace
		}
		p.must(apply(p.now, 0, []State{c.State}))
		p.must(p.heir.ImportReserved(p.now, 0, c.Reserved))
		p.holder.Acknowledge(c)
	}
}

func (p *replicaPair) flush() { p.replicate(p.holder.Changes(p.now, 1000, nil)) }

func (p *replicaPair) sweep() {
	p.flush()
	p.holder.Sweep(p.now, 1)
	p.heir.Sweep(p.now, 1)
}

func (p *replicaPair) take(r bucket.Request) bucket.Decision {
	p.t.Helper()
	d, err := p.holder.Take(p.now, 0, &r)
	p.must(err)
	return d
}

func (p *replicaPair) settle(st bucket.Settlement) bucket.Settled {
	p.t.Helper()
	result, err := p.holder.Settle(p.now, 0, &st)
	p.must(err)
	return result
}

// An expense is an admitted request.
type expense struct {
	period bucket.Limit   // its limit without the amount
	ends   bucket.Instant // the end of its window
	cost   int64          // so far
	counts int64          // the part of the cost that belongs to its window
}

// expenses models a key's spend since its last reset.
type expenses []*expense

func (all expenses) bounds(now bucket.Instant, l bucket.Limit) (ofPeriod, total int64) {
	l.Burst = 0
	for _, s := range all {
		total += s.cost
		if s.period == l && now < s.ends {
			ofPeriod += s.counts
		}
	}
	return ofPeriod, total
}

func newExpense(p *replicaPair, l bucket.Limit, cost int64) *expense {
	plan, err := bucket.NewPlan(l, pairEpoch())
	p.must(err)
	s := &expense{period: periodOf(plan), ends: bucket.Instant(bucket.Never), cost: cost, counts: cost}
	if plan.HasWindows() {
		s.ends = p.now + bucket.Instant(new(bucket.Bucket).Take(p.now, plan, 1).ResetAfter)
	}
	return s
}

// Under each quota and window, a key's consumption lies between its spend in that period and its total spend.
func TestLimitChangesNeverLoseSpend(t *testing.T) {
	testtier.Slow(t)
	const large = 1_000_000
	var limits []bucket.Limit
	for _, text := range []string{
		"quota 100 per month", "quota 300 per month", "quota 100 per month in Asia/Tokyo", "quota 100 per day", "quota 200",
		"window 100 per 10m", "1000/s", "50/h", "concurrency 50", "deny",
	} {
		limits = append(limits, bucket.MustParseLimit(text))
	}
	checkMany(t, 2, func(t *rapid.T) {
		p, key := newPair(t), rapid.SampledFrom([]string{"ann", strings.Repeat("k", bucket.MaxKey)}).Draw(t, "key")
		var spent expenses
		var open []*expense // by ID
		isExact := true     // false once a replica has taken over with reservations, of which it may return too little
		var rounded int64   // a key that leaves a rate owes whole tokens, and a reservation may return one less
		draw := func(t *rapid.T, from []bucket.Limit) bucket.Limit {
			l := rapid.SampledFrom(from).Draw(t, "limit")
			if st, ok := p.holder.State(p.now, 0, key); ok && st.Limit.Tokens > 0 && st.Limit != l && p.holder.Stats().Reservations > 0 {
				rounded++
			}
			return l
		}
		take := func(t *rapid.T) {
			r := bucket.Request{Key: key, Limit: draw(t, limits), Cost: rapid.Int64Range(1, 30).Draw(t, "cost")}
			if r.Limit.Window == bucket.Concurrency {
				r.ID, r.Reserve = "slot", time.Second
			} else if rapid.Bool().Draw(t, "reserves") {
				r.ID, r.Reserve = fmt.Sprint(len(open)), 10*time.Minute
			}
			if !p.take(r).Allowed || r.Limit.Window == bucket.Concurrency {
				return
			}
			spent = append(spent, newExpense(p, r.Limit, r.Cost))
			if r.Reserve > 0 {
				open = append(open, spent[len(spent)-1])
			}
		}
		settle := func(t *rapid.T) {
			if len(open) == 0 {
				return
			}
			id, cost := len(open)-1-rapid.IntRange(0, len(open)-1).Draw(t, "age"), rapid.Int64Range(0, 35).Draw(t, "cost")
			if rapid.IntRange(0, 4).Draw(t, "renews") == 4 {
				p.settle(bucket.Settlement{Key: key, ID: fmt.Sprint(id), Renew: 10 * time.Minute})
			} else if result := p.settle(bucket.Settlement{Key: key, ID: fmt.Sprint(id), Cost: cost}); result.Known {
				open[id].cost, open[id].counts = result.Charged, result.Charged
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"take": take, "take ": take, "take  ": take, "settle": settle, "settle ": settle,
			"charge": func(t *rapid.T) {
				r := bucket.Request{Key: key, Limit: draw(t, limits[:len(limits)-2]), Cost: 7}
				p.must(p.holder.Charge(p.now, 0, &r))
				spent = append(spent, newExpense(p, r.Limit, r.Cost))
			},
			"wait": func(t *rapid.T) {
				p.flush()
				p.now += bucket.Instant(rapid.SampledFrom([]time.Duration{
					time.Millisecond, time.Second, 6 * time.Minute, 13 * time.Hour,
				}).Draw(t, "time"))
			},
			"sweep": func(*rapid.T) { p.sweep() },
			"move": func(t *rapid.T) {
				switch rapid.SampledFrom([]string{"handoff", "failover", "reset"}).Draw(t, "how") {
				case "handoff":
					p.move(p.holder)
				case "failover":
					p.flush()
					p.move(p.heir)
					isExact = isExact && len(open) == 0
				default:
					p.must(p.holder.Reset(0, key))
					spent, rounded = spent[:0], 0
					for id := range open { // or a cost beyond the reservation would be charged after the reset
						p.settle(bucket.Settlement{Key: key, ID: fmt.Sprint(id)})
					}
				}
			},
			"": func(t *rapid.T) {
				for _, l := range limits[:6] {
					l.Burst = large
					owes := large - p.take(bucket.Request{Key: key, Limit: l}).Remaining
					if least, most := spent.bounds(p.now, l); owes < least || owes > most+rounded && isExact {
						t.Fatalf("under %v the key owes %d, want %d to %d", l, owes, least, most)
					}
				}
			},
		})
	})
}
