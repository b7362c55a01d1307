package main

import "context"

// Names of candidates to which targets refer.
const (
	storeTake  = "Noria: bucket.Store.Take"
	storeTold  = "Noria: bucket.Store.Take, told the time"
	nodeCheck  = "Noria: Node.Check, key held here"
	rateMutex  = "x/time/rate in a mutex map"
	rateMap    = "x/time/rate in sync.Map"
	goLimiter  = "sethvargo/go-limiter memorystore"
	rateBare   = "x/time/rate, one bare limiter"
	throttledG = "throttled memstore (GCRA)"
	jujuMutex  = "juju/ratelimit in a mutex map"
	ululeStore = "ulule/limiter memory (fixed window)"
	tollboothC = "didip/tollbooth"
)

// A candidate is a way to decide on checks within the process.
type candidate struct {
	name string

	// one is true if the candidate can limit only a single key.
	one bool

	// open returns a limiter that enforces l. The limiter ends with ctx at the latest.
	open func(ctx context.Context, l limit) (limiter, error)
}

// A limiter is an open candidate.
type limiter struct {
	// asker returns a function that checks a key and reports whether the request was allowed. Only one goroutine may
	// use the function.
	asker func() func(key string) bool

	// close ends the limiter's background work. It is nil if there is none.
	close func()
}

// shut calls close, unless it is nil.
func (l limiter) shut() {
	if l.close != nil {
		l.close()
	}
}

// shared returns a limiter whose goroutines all use the same function.
func shared(ask func(key string) bool) limiter {
	return limiter{asker: func() func(string) bool { return ask }}
}

// candidates returns all candidates.
func candidates() []candidate {
	return []candidate{
		{name: storeTake, open: openStore},
		{name: storeTold, open: openToldStore},
		{name: nodeCheck, open: openNode},
		{name: rateBare, one: true, open: openRate},
		{name: rateMutex, open: openRateMutex},
		{name: rateMap, open: openRateMap},
		{name: goLimiter, open: openGoLimiter},
		{name: throttledG, open: openThrottled},
		{name: jujuMutex, open: openJuju},
		{name: ululeStore, open: openUlule},
		{name: tollboothC, open: openTollbooth},
	}
}
