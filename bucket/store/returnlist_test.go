package store

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A scannedList models a returnList: the lowest debt between each reservation and the next.
type scannedList struct {
	list  []*reservation
	least []int64
}

func (m *scannedList) remove(at int) {
	if at > 0 {
		m.least[at-1] = min(m.least[at-1], m.least[at])
	}
	m.list, m.least = slices.Delete(m.list, at, at+1), slices.Delete(m.least, at, at+1)
}

func (m *scannedList) change(from int, to func(least int64) int64) {
	for at := from; at < len(m.least); at++ {
		m.least[at] = to(m.least[at])
	}
}

func (m *scannedList) compare(t *testing.T, l *returnList, ps *plans) {
	t.Helper()
	var oldestExpired *reservation
	at, least, tokens, hasActive := len(m.list), int64(bucket.MaxDebt), int64(0), false
	for res, got := range l.backward {
		at--
		if least = min(least, m.least[at]); res != m.list[at] || got != least || l.maxRefund(res) != least {
			t.Fatalf("reservation %d returns %d and %d, expected %d", at, got, l.maxRefund(res), least)
		}
		if res.state == active {
			tokens, hasActive = min(tokens+min(res.cost, int64(ps.at(res.plan).TokensUp(least))), bucket.MaxQuota), true
		} else {
			oldestExpired = res
		}
	}
	if got := l.activeTokens(ps); at != 0 || got != tokens {
		t.Fatalf("%d reservations are missing and %d tokens are active, expected 0 and %d", at, got, tokens)
	}
	if l.hasActive() != hasActive || l.oldestExpired() != oldestExpired || l.isEmpty() != (len(m.list) == 0) {
		t.Fatalf("the root is %+v, expected %d reservations, active: %v, oldest expired: %v",
			l.tree.root(), len(m.list), hasActive, oldestExpired)
	}
}

func acquirePlan(t *testing.T, ps *plans, text string) planNumber {
	t.Helper()
	number, err := ps.acquire(mustParse(t, text))
	if err != nil {
		t.Fatal(err)
	}
	return number
}

func TestReturnListEqualsScan(t *testing.T) {
	testtier.SkipUnderRace(t)
	ps := &storeOf(t, Config{Partitions: 1}).plans
	numbers := []planNumber{acquirePlan(t, ps, "quota 1000 per day"), acquirePlan(t, ps, "7/s"), acquirePlan(t, ps, "100/m")}
	for seed := range uint64(60) {
		rnd, number, most := rand.New(rand.NewPCG(seed, 0)), numbers[seed%3], []int64{3, 50, 1000, bucket.MaxQuota}[seed%4]
		l, m, owed := new(returnList), new(scannedList), int64(0)
		for step := range 1000 {
			plan, at := ps.at(number), rnd.IntN(max(len(m.list), 1))
			units := rnd.Int64N(plan.Units(most))
			switch op := rnd.IntN(100); {
			case len(m.list) == 0 || op < 55-step/250%2*45: // the list grows and shrinks in turns
				res := &reservation{plan: number, cost: 1 + rnd.Int64N(most)}
				owed = bucket.AddDebts(owed, units)
				l.add(res, plan, owed)
				m.list, m.least = append(m.list, res), append(m.least, owed)
			case op < 70:
				l.remove(m.list[at])
				m.remove(at)
			case op < 80:
				l.lowerFrom(m.list[at], units)
				m.change(at, func(least int64) int64 { return max(least-units, 0) })
			case op < 87:
				slack := rnd.Int64N(owed + 1)
				l.noteRefund(slack, units)
				m.change(0, func(least int64) int64 { return max(least-units, min(least, slack-units), 0) })
			case op < 92:
				m.list[at].state = expired
				l.noteExpired(m.list[at])
			case op < 96:
				owed = rnd.Int64N(owed + 1)
				l.noteOwed(owed)
				m.change(len(m.list)-1, func(least int64) int64 { return min(least, owed) })
			case op < 98:
				owed /= 2 // as for an imported reservation
			case op < 99:
				number = numbers[rnd.IntN(3)]
				l.convert(plan, ps.at(number), 0, 0, func(res *reservation) { res.plan = number })
				m.change(0, func(least int64) int64 { return ps.at(number).RescaleDown(plan, least) })
			default:
				for range l.truncate(at) {
					m.remove(at)
				}
			}
			m.compare(t, l, ps)
		}
	}
}

func TestReservedTokensNeedNoScan(t *testing.T) {
	ps, l := &storeOf(t, Config{Partitions: 1}).plans, new(returnList)
	plan := ps.at(acquirePlan(t, ps, "quota 1000000 per day"))
	for i := range int64(5000) {
		l.add(&reservation{cost: 10}, plan, max(10*(i-999)-5, 0))
	}
	read := 0
	got := l.tree.coveredTokens(1, 0, func(_ *reservation, debt int64) int64 { read++; return debt })
	if got != 39995 || read != 1 {
		t.Errorf("%d tokens after reading %d reservations, expected 39995 after 1", got, read)
	}
}
