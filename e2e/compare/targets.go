package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// A target is a promise about a result of this tool. The median over the rounds decides.
type target struct {
	what     string
	bound    float64
	most     bool // bound is an upper bound, not a lower one
	unit     string
	measured samples // empty if a necessary result is missing
}

// A verdict is the result of a target.
type verdict struct {
	Target   string  `json:"target"`
	Bound    string  `json:"bound"`
	Measured samples `json:"measured,omitempty"` // in each round
	Median   float64 `json:"median,omitempty"`
	Unit     string  `json:"unit"`
	Verdict  string  `json:"verdict"` // met, missed, not measured
}

// judge returns the verdict on t.
func (t target) judge() verdict {
	v := verdict{Target: t.what, Measured: t.measured, Unit: t.unit, Verdict: "not measured"}
	sign := "≥"
	if t.most {
		sign = "≤"
	}
	v.Bound = fmt.Sprintf("%s %g%s", sign, t.bound, t.unit)
	m := t.measured.median()
	switch {
	case math.IsNaN(m):
		return v
	case t.most == (m <= t.bound) || m == t.bound:
		v.Verdict = "met"
	default:
		v.Verdict = "missed"
	}
	v.Median = m
	return v
}

// targets returns all targets with their results. many is the largest number of keys.
func (rs *results) targets(many int) []target {
	all := []target{
		rs.faster(rateMutex, 1, 1.5), rs.faster(rateMutex, fewKeys, 1.5),
		rs.faster(goLimiter, 1, 1.5), rs.faster(goLimiter, fewKeys, 1.5),
		rs.faster(rateMap, many, 3),
		rs.noAllocs(1), rs.noAllocs(fewKeys), rs.noAllocs(many),
		{
			what: "Store memory per bucket, excluding the key, " + countedKeys(many), bound: 64, most: true, unit: " B",
			measured: rs.weight(storeTake, many).Bytes,
		},
		{
			what: fmt.Sprintf("Store.Take by two goroutines, %s: throughput vs. one goroutine", countedKeys(fewKeys)), bound: 1.7, unit: "×",
			measured: rs.ns(storeTake, fewKeys).over(rs.local(localCase{storeTake, fewKeys, 2, plenty().name}).NS),
		},
		rs.nodeCost(1), rs.nodeCost(fewKeys), rs.nodeCost(many),
	}
	for _, keys := range []int{1, fewKeys, many} {
		for _, goroutines := range []int{1, 2} {
			all = append(all, rs.ahead(keys, goroutines))
		}
	}
	all = append(all, rs.pauseTargets()...)
	return slices.Concat(all, rs.serviceTargets(), rs.respTargets())
}

// pauseTargets returns the targets about pauses of a full node: as the runtime reports them, which includes time that
// the machine withheld, and without that time.
func (rs *results) pauseTargets() []target {
	told := target{what: "a full node that is not saturated: pauses, p99.9", bound: 1, most: true, unit: " ms"}
	left := target{what: "the same without machine stalls", bound: 1, most: true, unit: " ms"}
	if rs.Full != nil {
		for _, g := range rs.Full.GC {
			if g.Load != askedCalm {
				continue
			}
			told.measured = samples{g.Cost.P999 / 1000}
			if g.Stood != nil {
				left.measured = samples{g.Stood.Left999 / 1000}
			}
		}
	}
	return []target{told, left}
}

// fewKeys is a number of keys that fits into the processor's caches, and for which a single lock would still cost
// noticeable time.
const fewKeys = 10_000

// faster returns the target that Store.Take is faster than the named candidate by at least the given factor.
func (rs *results) faster(who string, keys int, times float64) target {
	return target{
		what: fmt.Sprintf("Store.Take, %s: speed vs. %s", countedKeys(keys), who), bound: times, unit: "×",
		measured: rs.ns(who, keys).over(rs.ns(storeTake, keys)),
	}
}

// noAllocs returns the target that Store.Take does not allocate.
func (rs *results) noAllocs(keys int) target {
	return target{
		what: fmt.Sprintf("Store.Take, %s: allocations", countedKeys(keys)), most: true,
		measured: rs.local(plainCase(storeTake, keys)).Allocs.whole(),
	}
}

// nodeCost returns the target that a node costs little more than Store.Take.
func (rs *results) nodeCost(keys int) target {
	return target{
		what: fmt.Sprintf("Node.Check on a local key, %s: time vs. Store.Take", countedKeys(keys)), bound: 1.6, most: true, unit: "×",
		measured: rs.ns(nodeCheck, keys).over(rs.ns(storeTake, keys)),
	}
}

// ahead returns the target that Node.Check is at least as fast as every other candidate with state for each key.
func (rs *results) ahead(keys, goroutines int) target {
	at := localCase{Keys: keys, Goroutines: goroutines, Limit: plenty().name}
	ns := func(who string) samples {
		at.Who = who
		return rs.local(at).NS
	}
	var fastest samples
	for _, c := range candidates() {
		if !c.one && !strings.HasPrefix(c.name, "Noria") {
			fastest = fastest.least(ns(c.name))
		}
	}
	return target{
		what:  fmt.Sprintf("Node.Check on a local key, %s, %d concurrent: speed vs. the fastest alternative", countedKeys(keys), goroutines),
		bound: 1, unit: "×", measured: fastest.over(ns(nodeCheck)),
	}
}

// least returns the smaller value of s and o for each round, or o if s is empty.
func (s samples) least(o samples) samples {
	if len(s) == 0 {
		return o
	}
	less := make(samples, min(len(s), len(o)))
	for i := range less {
		less[i] = min(s[i], o[i])
	}
	return less
}

// ns returns the duration of a candidate's check with one goroutine.
func (rs *results) ns(who string, keys int) samples { return rs.local(plainCase(who, keys)).NS }

// plainCase returns the case with one goroutine and no denials.
func plainCase(who string, keys int) localCase {
	return localCase{Who: who, Keys: keys, Goroutines: 1, Limit: plenty().name}
}

// countedKeys formats a number of keys.
func countedKeys(n int) string {
	switch {
	case n == 1:
		return "1 key"
	case n >= 1_000_000:
		return fmt.Sprintf("%gM keys", float64(n)/1_000_000)
	case n >= 1000:
		return fmt.Sprintf("%gk keys", float64(n)/1000)
	}
	return fmt.Sprintf("%d keys", n)
}

// whole rounds s down. Fractions come from allocations of the rest of the process.
func (s samples) whole() samples {
	floored := make(samples, len(s))
	for i, v := range s {
		floored[i] = math.Floor(v)
	}
	return floored
}

// serviceTargets returns the targets about whole services.
func (rs *results) serviceTargets() []target {
	inside, redis := rs.many(noriaInside(3)), rs.many(redisRate)
	public, other := rs.many(noriaPublic(3)), rs.many(gubernatorBatching(3))
	at := "3 nodes, random keys, 64 callers: "
	all := []target{
		{what: "Node.Check, " + at + "throughput vs. redis_rate", bound: 5, unit: "×", measured: inside.PerSecond.over(redis.PerSecond)},
		{what: "Node.Check, " + at + "p99 vs. redis_rate", bound: 1, most: true, unit: "×", measured: inside.P99.over(redis.P99)},
		{what: "Node.Check, " + at + "CPU time vs. redis_rate", bound: 0.1, most: true, unit: "×", measured: inside.CPU.over(redis.CPU)},
		{what: "public gRPC, " + at + "throughput vs. Gubernator", bound: 2, unit: "×", measured: public.PerSecond.over(other.PerSecond)},
		{what: "public gRPC, " + at + "CPU time vs. Gubernator", bound: 0.5, most: true, unit: "×", measured: public.CPU.over(other.CPU)},
		{
			what:  "transport/client, " + at + "throughput vs. Node.Check in gateway nodes",
			bound: 0.5, unit: "×", measured: rs.many(noriaClient(3)).PerSecond.over(rs.many(noriaGateways).PerSecond),
		},
	}
	for _, who := range []string{noriaInside(1), noriaInside(3), noriaPublic(3)} {
		all = append(all, target{
			what:  fmt.Sprintf("%s, one key far over its limit: admitted vs. limit", who),
			bound: 1, most: true, unit: "×", measured: rs.remote(remoteCase{who, over, manyCallers}).Excess,
		})
	}
	return all
}

// many returns the results of a service with random keys and many callers.
func (rs *results) many(who string) *remote { return rs.remote(remoteCase{who, spread, manyCallers}) }
