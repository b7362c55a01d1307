package core

import (
	"cmp"
	"flag"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Default seed counts. `make sim` runs many more.
const (
	defaultSeeds         = 33
	defaultSavedSeeds    = 4
	defaultScenarioSeeds = 8
)

var (
	seeds = flag.Uint64("seeds", defaultSeeds, "how many seeds TestSim tries")
	from  = flag.Uint64("from", 1, "the first seed that TestSim tries")
	seed  = flag.Uint64("seed", 0, "the only seed that TestSim tries, with its trace printed")

	tracedPartition = flag.Int("partition", -1, "with -seed, also trace the messages about this partition")
	tracedKey       = flag.String("key", "", "with -partition, also trace this key's bucket and reservations")

	only        = flag.String("scenario", "", "a regular expression for the scenarios whose seeds TestSim tries")
	maxFailures = flag.Int64("max-failures", 5, "after how many failed seeds a test stops")
	digests     = flag.Bool("digests", false, "print a hash of each trace, to show that a refactoring changes none")
	faultsFor   = flag.Duration("faults-for", 11*time.Second, "how long each simulated cluster has faults")
)

func newSim(seed uint64, bug string, tables *simTables) *sim {
	s := &sim{
		rng: rand.New(rand.NewPCG(seed, 7)), kind: scenario(seed % uint64(scenarios)), bug: bug, tables: tables,
		nodes: map[ring.Member]*simNode{}, blocked: map[[2]ring.Member]bool{}, charged: map[string]int64{},
		broken: map[[2]ring.Member]*brokenLink{}, disks: map[ring.Member]*simDisk{},
		hasJournals: bits.OnesCount64(seed)%2 == 1, // half of the seeds, regardless of their remainders
	}
	s.sets = simVoters{agreed: map[[2]uint64]*quorum.Set{}, latest: &quorum.Set{}}
	s.reservations.rng = rand.New(rand.NewPCG(seed, 8))
	s.refunds.rng, s.refunds.accepted = rand.New(rand.NewPCG(seed, 9)), map[string]bool{}
	for p := range s.parts {
		s.parts[p].involvedAt = map[*simNode]time.Duration{}
	}
	s.pace = []int{0, 32 << 10, 128 << 10}[seed/uint64(scenarios)%3] // a partition has about 100 bytes, and more in longer tests
	s.pace *= max(int(*faultsFor/(11*time.Second)), 1)
	s.hasGateways = seed/uint64(scenarios)%6 == 1
	s.net.delay = time.Duration(100+s.rng.IntN(2000)) * time.Microsecond
	if s.kind != moves && s.rng.IntN(2) == 0 {
		s.net.duplicate = 0.05 * s.rng.Float64()
		s.net.loss = 0.05 * s.rng.Float64()
		s.net.spike = 0.02 * s.rng.Float64()
	}
	s.sizes = randomSizes(rand.New(rand.NewPCG(seed, 11)), s.net.loss > 0)
	s.pace *= max(64/s.sizes.parcelEntries, 1) // even a small parcel costs parcelCost
	if s.kind == crashes && s.rng.IntN(2) == 0 {
		s.net.replicaDelay = 150 * time.Millisecond
	}
	for range hotKeys {
		s.addKey()
	}
	return s
}

// randomSizes splits the transfers of two clusters in three. A transfer is repeated as a whole if
// one message is lost, and the simulator loses each independently, unlike a stream. So only a
// lossless network gets transfers of dozens of messages.
func randomSizes(rng *rand.Rand, isLossy bool) transferSizes {
	sizes := transferSizes{parcelEntries: maxParcelEntries, messageParcels: maxMessageParcels, sortsKeys: true}
	if rng.IntN(3) == 0 {
		return sizes
	}
	sizes.parcelEntries, sizes.messageParcels = 2<<rng.IntN(8), 1+rng.IntN(6)
	if isLossy {
		sizes.messageParcels = max(sizes.messageParcels, 64/sizes.parcelEntries)
	}
	return sizes
}

// settleTime suffices for all reservations to end.
const settleTime = 10 * time.Second

// simulate runs the scenario and returns the first violated guarantee.
func (s *sim) simulate() error {
	const faultsFrom = 3 * time.Second
	faultsTo := faultsFrom + *faultsFor
	size := 1 + s.rng.IntN(5)
	if s.kind >= halfBroken && s.kind <= lostHosts {
		size = max(size, 3+2*s.rng.IntN(2))
	}
	size = cmp.Or(s.overlap.size, size)
	for i := range size {
		s.after(time.Duration(i)*s.randomTime(200*time.Millisecond), func() { s.start(s.unusedName()) })
	}
	if s.hasGateways {
		for range 1 + s.rng.IntN(3) {
			s.after(s.randomTime(time.Second)+time.Millisecond, s.joinGateway)
		}
	}
	s.after(2*time.Second, func() {
		if s.hasOnlyBudgets() {
			s.startSpending()
			return
		}
		s.requestLoop()
		s.burstLoop()
		s.addKeysLoop()
		s.borrowLoop()
		s.makeReservations()
		s.refundLoop()
		s.startSpending()
	})
	s.after(faultsFrom, func() { s.nextFault(faultsTo) })
	if s.net.loss > 0 {
		s.losslessFrom = forever
	}
	s.after(faultsTo, s.healLoop)
	s.after(0, s.checkLoop)
	s.runUntil(func() bool { return s.isFinished() || s.now > faultsTo+2*time.Minute })
	switch {
	case s.failure != nil:
	case !s.isFinished():
		s.fail("a quorum lives and all views are the same: %v, since %v; %d faults go on", s.isConverged, s.convergedAt, s.openFaults)
	case s.requests < 100 && !s.hasOnlyBudgets():
		s.fail("only %d requests", s.requests)
	default:
		s.isLoadOver = true
		s.forgetDead()
		s.runFor(settleTime)
		s.awaitSilentLeavers()
		s.readKeys()
		s.checkSettled()
		s.checkSpareReplicas()
		s.checkBudgets()
	}
	return s.failure
}

// Limits are exceeded only as faults explain, requests with tokens are admitted, and all get a
// response. A partition has at most one holder, and exactly one soon after views converge.
func TestSim(t *testing.T) {
	testtier.Slow(t)
	var splits, handoffs, splitHandoffs int
	trySeeds(t, *seeds, newSim, func(s *sim) {
		handoffs, splitHandoffs = handoffs+s.handoffs, splitHandoffs+s.splitHandoffs
		if s.evidence.hasSplit {
			splits++
		}
	})
	t.Logf("%d of %d handoff messages left a partition half received; %d clusters had a split brain", splitHandoffs, handoffs, splits)
	if handoffs > 500 && splitHandoffs == 0 {
		t.Error("no handoff was split")
	}
}

// These seeds need rare coincidences, which no default seed has.
func TestSimRareSeeds(t *testing.T) {
	testtier.Slow(t)
	tables := newTables()
	for name, s := range map[string]*sim{
		"a reply to a claim outlasts a fence":             newSim(1799077190, noBug, tables),
		"leavers know of a replica that is outdated":      newLeaveSim(1799077010, noBug, tables),
		"stale buckets hide a complete saved copy":        newSlowSim(1799281169, noBug, tables),
		"a holder crashes soon after all its heirs":       newSim(1798986837, noBug, tables),
		"all other voters restart as gateways":            newPromotionSim(1798990356, noBug, tables),
		"a large replica meets changes":                   newSim(1800000031, noBug, tables),
		"a successor has replicated only changes":         newSim(1800000157, noBug, tables),
		"a holder's route leads to a former holder":       newSim(1800000257, noBug, tables),
		"a minority hands off at the failover's term":     newJoinSim(1798983545, noBug, tables),
		"a suspended holder hears of a later era":         newSlowSim(1798983695, noBug, tables),
		"a leaver's frozen buckets are at a stalled node": newSlowSim(1810000221, noBug, tables),
		"an outlived leaver evacuates":                    newSlowSim(1810000282, noBug, tables),
		"an outlived leaver hands off its frozen buckets": newSlowSim(1798990644, noBug, tables),
		"a second split brain interrupts a merge":         newSim(1830001427, noBug, tables),
		"a full replica overtakes the journal":            newSim(1830010025, noBug, tables),
		"a partition has no holder for two cuts":          newJoinSim(1830002008, noBug, tables),
		"a next heir drops its first replica":             newPairSim(1830002208, noBug, tables),
		"a restarted heir has only later changes":         newPromotionSim(1830004831, noBug, tables),
		"a fenced holder resumes, and is cut off again":   newLeaveSim(1830004202, noBug, tables),
		"stale buckets are next to saved ones":            newSlowSim(1830002013, noBug, tables),
		"an outlived node fetches a current copy":         newSlowSim(1830003693, noBug, tables),
		"a replica has leftovers of an earlier term":      newSlowSim(1830004368, noBug, tables),
		"a removed voter responds too late":               newSlowSim(1830005303, noBug, tables),
		"a holder resumes after its heir was out of view": newJoinSim(1830020618, noBug, tables),
		"the last voter that knows the heir resigns":      newSlowSim(1840000017, noBug, tables),
		"views disagree from one cut to the next":         newJoinSim(1840000209, noBug, tables),
		"two full replicas arrive interleaved":            newPairSim(1840000412, noBug, tables),
		"a quorum leaves during a former holder's stall":  newSlowSim(1799031092, noBug, tables),
		"a returning node responds after the holder":      newJoinSim(1799041090, noBug, tables),
		"a handoff is repeated after a refund":            newJoinSim(1799057086, noBug, tables),
		"the receiver of a resignation leaves":            newSlowSim(1799059242, noBug, tables),
		"a merge loses refill in transit":                 newOverlapSim(1850000414, noBug, tables),
		"a repeated handoff's receiver crashes":           newPairSim(1850000426, noBug, tables),
		"a restarted heir awaits its full replica":        newPromotionSim(1799048639, noBug, tables),
		"only leavers know that there is no replica":      newSlowSim(1799059194, noBug, tables),
		"holder and heir stall past their deadlines":      newSlowSim(1800000206, noBug, tables),
		"the last parcel of a handoff has no buckets":     newPromotionSim(1798999281, noBug, tables),
		"a member is excluded again soon after a merge":   newSim(1799164593, noBug, tables),
		"a holder yields to a fenced holder's term":       newSim(1799170207, noBug, tables),
		"one half of a split brain is a quorum":           newSim(1799152301, noBug, tables),
		"a holder adopts the other side's term":           newSim(1799152525, noBug, tables),
		"an old claim is duplicated in a minority":        newSim(1799152623, noBug, tables),
		"a failover is abandoned after a fetch":           newSim(1799157789, noBug, tables),
		"both halves of a split brain split again":        newSim(1799214881, noBug, tables),
	} {
		if err := s.simulate(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// printDigest prints the hash of all events, messages, replies and journal records.
func (s *sim) printDigest(t *testing.T, seed uint64) {
	if *digests {
		fmt.Printf("digest %s %d %016x %d %d\n", t.Name(), seed, s.hash, s.order, s.allowed)
	}
}

// trySeeds runs count seeds, or traces -seed. It calls ended for each, and logs the excuses.
func trySeeds(t *testing.T, count uint64, newCluster func(seed uint64, bug string, tables *simTables) *sim, ended func(*sim)) {
	t.Helper()
	tables, first, wanted := newTables(), *from, regexp.MustCompile(*only)
	if *seed != 0 {
		first, count = *seed, 1
	}
	var (
		mu      sync.Mutex
		failed  int64
		excused excuseCounts
	)
	eachSeed(first, count, func(i uint64) bool {
		s := newCluster(i, noBug, tables)
		if !wanted.MatchString(s.kind.String()) {
			return true
		}
		s.keepTrace = *seed != 0
		err := s.simulate()
		mu.Lock()
		defer mu.Unlock()
		if s.keepTrace {
			t.Log(strings.Join(s.traceLines, "\n"))
		}
		if err != nil {
			t.Errorf("seed %d (%s, journals: %v): %v", i, cmp.Or(s.overlap.name, s.kind.String()), s.hasJournals, err)
			failed++
		}
		s.printDigest(t, i)
		excused.add(&s.excuses)
		ended(s)
		return failed < *maxFailures
	})
	t.Logf("excused in %d seeds:%v", count, &excused)
}

// eachSeed runs seeds in parallel until do returns false.
func eachSeed(from, count uint64, do func(seed uint64) (more bool)) {
	var g errgroup.Group
	next, enough := atomic.Uint64{}, atomic.Bool{}
	for range runtime.GOMAXPROCS(0) {
		g.Go(func() error {
			for !enough.Load() {
				i := next.Add(1) - 1
				if i >= count {
					break
				}
				if !do(from + i) {
					enough.Store(true)
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		panic(err)
	}
}

func TestSeedsAreDeterministic(t *testing.T) {
	testtier.Long(t)
	for i := range uint64(scenarios) {
		var hashes [2]string
		for j := range hashes {
			s := newSim(i+1, noBug, newTables())
			err := s.simulate()
			hashes[j] = fmt.Sprint(s.hash, s.order, s.requests, s.allowed, err)
		}
		if hashes[0] != hashes[1] {
			t.Errorf("seed %d makes two traces: %v and %v", i+1, hashes[0], hashes[1])
		}
	}
}
