package copies

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/bucket"
)

type (
	version     = Version[uint64]
	description = Description[uint64]
	floor       = Floor[uint64]
	testCopy    = Copy[uint64]
)

// The first terms of three eras.
const (
	era1 = (iota + 1) << EraBits
	era2
	era3
)

// replica has a full replica, or none if full is 0, and changes up to last.
func replica(term, full, last uint64) testCopy {
	c := testCopy{Last: version{term, last}}
	if full > 0 {
		c.Full = version{term, full}
	}
	return c
}

// own is a holder's buckets. last is Final if some changes are not replicated.
func own(term, last uint64) testCopy { return replica(term, Final, last) }

// handedOff is a holder's buckets after it has sent them to the next.
func handedOff(term, last uint64) testCopy {
	c := own(term, last)
	c.Full = version{term + 1, First}
	return c
}

func fromDisk(c testCopy) testCopy {
	c.IsFromDisk = true
	return c
}

func mixed(c testCopy) testCopy {
	c.IsMixed = true
	return c
}

func servedUntil(c testCopy, until bucket.Instant) testCopy {
	c.ServedUntil = until
	return c
}

func descended(c testCopy, from ...version) testCopy {
	c.Ancestors = from
	return c
}

const lostAt = 100

func cold(c testCopy, lost version) testCopy {
	c.Loss = Loss[uint64]{IsCold: true, Since: lostAt, Version: lost}
	return c
}

func withFull(c testCopy, full version) testCopy {
	c.Full = full
	return c
}

func TestCompare(t *testing.T) {
	announced := floor{Announced: version{era1, 100}}
	lost := cold(replica(era2, 5, 9), version{era1 + 1, 100})
	for name, c := range map[string]struct {
		a, b  testCopy
		floor floor
		want  Relation
	}{
		"no copy":                      {a: replica(era1, 5, 9), want: Diverged},
		"no copy in the first era":     {a: replica(2, 5, 9), want: Diverged},
		"successor":                    {a: replica(era1+1, 5, 9), b: replica(era1, 50, 90), want: Includes},
		"partial successor":            {a: replica(era1+1, 0, 9), b: replica(era1, 50, 90)},
		"successor of replicated":      {a: replica(era1+2, 5, 9), b: own(era1, 90), want: Includes},
		"successor of unreplicated":    {a: replica(era1+1, 5, 9), b: own(era1, Final)},
		"successor of an ended holder": {a: replica(era1+1, 5, 9), b: fromDisk(own(era1, Final)), want: Includes},
		"successor of mixed":           {a: replica(era1+1, 5, 9), b: mixed(replica(era1, 50, 90))},
		"successor in another cluster": {a: replica(era1+1, 5, 9), b: replica(era1, 50, 90), floor: floor{IsMerging: true}},
		"receiver":                     {a: own(era1+1, Final), b: handedOff(era1, 90), want: Includes},
		"perhaps not the receiver":     {a: own(era1+1, Final), b: handedOff(era1, Final)},
		"sender's heir":                {a: handedOff(era1, Final), b: replica(era1, 50, 90), want: Includes},
		"sender's earlier state":       {a: handedOff(era1, Final), b: own(era1, 95), want: Includes},

		"another era":               {a: replica(era2, 5, 9), b: replica(era1, 50, 90)},
		"ancestor":                  {a: descended(replica(era2, 5, 9), version{era1, 90}), b: replica(era1, 50, 90), want: Includes},
		"before the ancestor":       {a: descended(replica(era2, 5, 9), version{era1, 91}), b: replica(era1, 50, 90), want: Includes},
		"after the ancestor":        {a: descended(replica(era2, 5, 9), version{era1, 89}), b: replica(era1, 50, 90)},
		"ancestor of another era":   {a: descended(replica(era3, 5, 9), version{era2, 90}), b: replica(era1, 50, 90)},
		"unknown at ancestor":       {a: descended(replica(era2, 5, 9), version{era1, 90}), b: replica(era1, 50, 0)},
		"unreplicated ancestor":     {a: descended(replica(era2, 5, 9), version{era1, Final}), b: own(era1, Final), want: Includes},
		"unreplicated and earlier":  {a: descended(replica(era2, 5, 9), version{era1 + 1, 9}), b: own(era1, Final)},
		"ancestor of partial copy":  {a: descended(replica(era2, 0, 9), version{era1, 90}), b: replica(era1, 50, 90)},
		"holder":                    {a: own(era1, 80), b: replica(era1, 50, 90), want: Includes},
		"holder and unknown":        {a: own(era1, Final), b: replica(era1, 0, 0), want: Includes},
		"two holders":               {a: own(era1, Final), b: own(era1, 90)},
		"disk":                      {a: fromDisk(own(era1, 90)), b: replica(era1, 50, 90), want: Includes},
		"disk with the final state": {a: mixed(fromDisk(own(era1, Final))), b: replica(era1, 50, 90), want: Includes},
		"two holders' disks":        {a: own(era1, Final), b: fromDisk(own(era1, 90))},
		"a backup":                  {a: fromDisk(own(era1, 95)), b: fromDisk(own(era1, 90)), want: Includes},
		"disk and unknown":          {a: fromDisk(own(era1, 90)), b: replica(era1, 50, 0)},
		"disk of unknown version":   {a: fromDisk(own(era1, 0)), b: replica(era1, 50, 90)},
		"heir ahead of the disk":    {a: replica(era1, 100, 191), b: fromDisk(own(era1, 190)), floor: announced, want: Includes},
		"former heir ahead":         {a: replica(era1, 99, 191), b: fromDisk(own(era1, 190)), floor: announced},

		"same full replica":     {a: replica(era1, 99, 301), b: replica(era1, 99, 300), floor: announced, want: Includes},
		"later full replica":    {a: mixed(replica(era1, 300, 301)), b: replica(era1, 150, 300), floor: announced, want: Includes},
		"earlier full replica":  {a: replica(era1, 200, 301), b: replica(era1, 150, 300), floor: announced},
		"returning heir":        {a: replica(era1, 200, 301), b: replica(era1, 250, 300), floor: announced},
		"outdated full replica": {a: replica(era1, 200, 300), b: replica(era1, 99, 300), floor: announced, want: Includes},
		"both outdated":         {a: replica(era1, 98, 301), b: replica(era1, 99, 300), floor: announced},
		"outdated but ahead":    {a: replica(era1, 200, 300), b: replica(era1, 99, 301), floor: announced},
		"below the watermark":   {a: replica(era1, 200, 301), b: replica(era1, 150, 300), floor: floor{Watermark: version{era1, 301}}, want: Includes},
		"gaps":                  {a: mixed(replica(era1, 200, 301)), b: replica(era1, 200, 300)},
		"later changes only":    {a: withFull(replica(era1+1, 0, 400), version{era1, 200}), b: replica(era1, 200, 300)},

		"before the lost term":    {a: lost, b: own(era1, Final), want: FollowsLoss},
		"before the lost replica": {a: lost, b: replica(era1+1, 99, 150), want: FollowsLoss},
		"part of the lost term":   {a: lost, b: withFull(replica(era1+1, 0, 150), version{era1, Final}), want: FollowsLoss},
		"the lost replica":        {a: lost, b: replica(era1+1, 100, 150)},
		"served before the loss":  {a: lost, b: servedUntil(own(era1, Final), lostAt-1), want: FollowsLoss},
		"served since the loss":   {a: lost, b: servedUntil(own(era1, Final), lostAt)},
		"no copy and a loss":      {a: lost},
		"unknown loss":            {a: cold(replica(era2, 5, 9), version{}), b: own(era1, Final)},
		"loss of several copies":  {a: cold(replica(era2, 5, 9), version{Final, 3}), b: own(era1, Final)},
		"recovered predecessor":   {a: cold(replica(era2+1, 5, 9), version{era1, 1}), b: replica(era2, 5, 9)},
		"equally cold":            {a: cold(replica(era2+1, 5, 9), version{era1, 1}), b: cold(replica(era2, 5, 9), version{era1, 1}), want: Includes},
	} {
		if got := c.floor.Compare(&c.a, &c.b); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
		mirror := [...]Relation{Diverged: Diverged, Includes: Included, FollowsLoss: PredatesLoss}[c.want]
		if got := c.floor.Compare(&c.b, &c.a); got != mirror {
			t.Errorf("%s, reversed: got %d, want %d", name, got, mirror)
		}
	}
}

func TestFloor(t *testing.T) {
	announced := version{era1, 100}
	for name, c := range map[string]struct {
		copy                      testCopy
		watermark                 version
		isOld, isFull, isComplete bool
	}{
		"the announced replica": {copy: replica(era1, 100, 100), isFull: true, isComplete: true},
		"a former heir's":       {copy: replica(era1, 99, 150)},
		"an older one":          {copy: replica(era1, 50, 99), isOld: true},
		"a partial one":         {copy: replica(era1, 0, 150)},
		"an unknown one":        {copy: replica(era1, First, 0), isOld: true},
		"an unreported one":     {copy: replica(era1, 0, 0)},
		"at the watermark":      {copy: replica(era1, 100, 150), watermark: version{era1, 150}, isFull: true, isComplete: true},
		"below the watermark":   {copy: replica(era1, 100, 149), watermark: version{era1, 150}, isFull: true},
		"the holder's disk":     {copy: fromDisk(own(era1, 50)), watermark: version{era1, 150}, isFull: true, isComplete: true},
		"a handoff":             {copy: handedOff(era1, Final), watermark: version{era1 + 1, First}, isFull: true, isComplete: true},
		"changes after it":      {copy: withFull(replica(era1+1, 0, 9), announced), watermark: version{era1 + 1, First}, isFull: true},
		"changes after failover": {
			copy: withFull(replica(era1+1, 0, 9), announced), watermark: version{era1 + 1, 9}, isFull: true, isComplete: true,
		},
	} {
		f, d := floor{Announced: announced, Watermark: c.watermark}, &c.copy.Description
		if f.IsOld(d) != c.isOld || f.IsFull(d) != c.isFull || f.IsComplete(d) != c.isComplete {
			t.Errorf("%s: old %t, full %t, complete %t", name, f.IsOld(d), f.IsFull(d), f.IsComplete(d))
		}
	}
	if (floor{}).IsFull(&description{Last: announced}) {
		t.Error("a partial copy is full if nothing was announced")
	}
}

func TestRemainingLoss(t *testing.T) {
	loss1, loss2 := version{era1, 5}, version{era2, 5}
	first, second, third := replica(era1, 5, 9), cold(replica(era2, 5, 9), loss1), cold(replica(era3, 5, 9), loss2)
	earlier := second
	earlier.Loss.Since = -1
	unknown, several := cold(replica(era2, 5, 9), version{}), cold(replica(era2, 5, 9), version{Final, 3})
	for name, c := range map[string]struct {
		all  []testCopy
		want Loss[uint64]
	}{
		"no loss":                  {all: []testCopy{first}},
		"the lost copy":            {all: []testCopy{second, first}},
		"an older copy":            {[]testCopy{second, replica(era1, 4, 9)}, second.Loss},
		"a partial copy":           {[]testCopy{second, replica(era1+1, 0, 9)}, second.Loss},
		"a later, recovered copy":  {all: []testCopy{second, replica(era3, 5, 9)}},
		"two losses, both copies":  {all: []testCopy{third, first, second}},
		"two losses, the second":   {[]testCopy{third, earlier}, earlier.Loss},
		"two losses, the first":    {[]testCopy{third, first}, third.Loss},
		"a sibling":                {[]testCopy{third, cold(replica(era3, 5, 9), loss1)}, third.Loss},
		"the latest of two":        {[]testCopy{earlier, cold(replica(era3, 5, 9), version{era2 + 1, 5})}, cold(first, version{era2 + 1, 5}).Loss},
		"a copy of unknown loss":   {[]testCopy{third, unknown}, unknown.Loss},
		"its own loss":             {[]testCopy{cold(replica(era1, 5, 9), loss1)}, second.Loss},
		"unknown, same holder":     {[]testCopy{unknown, own(era2, Final)}, unknown.Loss},
		"unknown, later holder":    {all: []testCopy{unknown, replica(era2+1, 5, 9)}},
		"several, an earlier copy": {[]testCopy{several, own(era1, Final)}, several.Loss},
		"several, later holder":    {all: []testCopy{several, replica(era2+1, 5, 9)}},
	} {
		if got := remainingLoss(c.all); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestUnionOfDescriptions(t *testing.T) {
	fenced := own(era1, Final)
	fenced.WasFenced = true
	for name, c := range map[string]struct{ a, b, want testCopy }{
		"a duplicate":      {fenced, fenced, fenced},
		"later changes":    {replica(era1, 5, 9), replica(era1, 5, 10), mixed(replica(era1, 5, 10))},
		"a later replica":  {replica(era1, 5, 9), replica(era1, 6, 9), mixed(replica(era1, 6, 9))},
		"one is mixed":     {mixed(fenced), own(era1, Final), mixed(own(era1, Final))},
		"one is from disk": {fromDisk(own(era1, 9)), own(era1, 9), fromDisk(own(era1, 9))},
		"times":            {servedUntil(fenced, -5), servedUntil(fenced, 3), servedUntil(fenced, 3)},
		"an unknown time":  {servedUntil(fenced, -5), fenced, servedUntil(fenced, -5)},
	} {
		if c.a.with(&c.b.Description) != c.want.Description || c.b.with(&c.a.Description) != c.want.Description {
			t.Errorf("%s: got %+v, want %+v", name, c.a.with(&c.b.Description), c.want.Description)
		}
	}
}

func TestBase(t *testing.T) {
	for _, c := range []struct {
		copy testCopy
		want version
	}{
		{replica(era1, 5, 9), version{era1, 9}},
		{replica(era1, 0, 9), version{}},
		{mixed(replica(era1, 5, 9)), version{era1, 0}},
		{withFull(replica(era1+1, 0, 9), version{era1, 5}), version{era1, 0}},
	} {
		if got := c.copy.Base(); got != c.want {
			t.Errorf("%+v: got %v, want %v", c.copy, got, c.want)
		}
	}
}

// Whatever two descriptions say, a copy with an unknown version includes no other of its term, and the
// union of diverged copies is included in neither.
func TestComparisonLaws(t *testing.T) {
	draw := func(t *rapid.T) testCopy {
		term, seq := rapid.SampledFrom([]uint64{era1, era1 + 1, era2}), rapid.SampledFrom([]uint64{0, First, 5, 9, Final})
		c := replica(term.Draw(t, "term"), seq.Draw(t, "full"), seq.Draw(t, "last"))
		if c.Full.Seq != Final && c.Last.Seq != 0 {
			c.Last.Seq = min(max(c.Last.Seq, c.Full.Seq), 9)
		}
		c.IsFromDisk = rapid.Bool().Draw(t, "disk") || c.Last.Seq == 0
		return c
	}
	rapid.Check(t, func(t *rapid.T) {
		a, b := draw(t), draw(t)
		relation := floor{}.Compare(&a, &b)
		if relation == Includes && a.Last.Seq == 0 && a.Term() == b.Term() && b.Last.Compare(a.Full) > 0 {
			t.Fatal("an unknown version includes later changes")
		}
		union := testCopy{Description: a.with(&b.Description)}
		if relation == Diverged && a.Description != union.Description && union.IsMixed && (floor{}).Compare(&a, &union) == Includes {
			t.Fatal("a copy includes its union with a diverged one")
		}
	})
}
