package chaos

import (
	"math/rand/v2"
	"time"
)

// This file generates a fault schedule, the steps of a Plan. A cut is a network partition, a flap
// repeats one, and a hang-up makes clients disconnect and retry.

// Random faults are spaced so that their effects seldom overlap, and show before the run ends.
const (
	firstFault       = 3 * time.Second
	minFaultGap      = 4 * time.Second
	maxFaultGap      = 9 * time.Second
	finalQuietPeriod = 6 * time.Second

	// randomNodes caps cluster growth at what a laptop can run.
	randomNodes = 5

	// A double crash leaves a quorum of crashNodes. The joins before it are joinGap apart.
	crashNodes = 5
	joinGap    = 2 * time.Second

	deployTakes = 3 * time.Second // the usual duration of a deployment

	// Clients disconnect early at the start of each minute, regardless of other faults.
	hangUpEvery = time.Minute
	hangUpFor   = 20 * time.Second
)

// Random returns p with random steps, which the plan and its seed determine. cuts allows network partitions.
func Random(p Plan, cuts bool) Plan {
	r := rand.New(rand.NewPCG(p.Seed, 0x6368616f73)) //nolint:gosec // a plan is no secret
	up, most := p.Nodes, max(randomNodes, p.Nodes)
	quiet := min(finalQuietPeriod, p.Duration/3)
	p.Steps = hangUps(p.Duration - quiet)
	for at := min(firstFault, p.Duration/3); at <= p.Duration-quiet && len(p.Steps) < MaxSteps-1; {
		var s Step
		crash, begins := randomCrash(r), at+time.Duration(max(0, crashNodes-up))*joinGap
		if r.IntN(3) == 0 && begins+crash.For <= p.Duration-quiet && len(p.Steps) < MaxSteps-crashNodes {
			for ; up < crashNodes; up++ {
				p.Steps = append(p.Steps, Step{At: at, Do: Join})
				at += joinGap
			}
			s = crash
			up -= 2
		} else {
			s = randomStep(r, &up, most, cuts)
		}
		s.At = at
		if room := p.Duration - quiet - at; s.For > room {
			s.For = room
		}
		if s.Do == Flap && s.Every > s.For || (s.Do == Pause || s.Do == Throttle) && s.For < time.Millisecond {
			s = Step{At: at, Do: Join} // there is no time for the chosen step
			up++
		}
		p.Steps = append(p.Steps, s)
		end := at + s.For
		if s.Do == Deploy {
			end += deployTakes
		}
		if s.Do == Cut {
			end += tenths(r, time.Second, 8*time.Second)
			end = min(end, p.Duration-quiet)
			p.Steps = append(p.Steps, Step{At: end, Do: Heal})
		}
		at = end + tenths(r, minFaultGap, maxFaultGap)
	}
	return p.withDefaults()
}

func hangUps(end time.Duration) (steps []Step) {
	for at := min(time.Second, end/2); at < end; at += hangUpEvery {
		steps = append(steps, Step{At: at, Do: HangUp, For: min(hangUpFor, end-at)})
	}
	return steps
}

// randomCrash returns a step that kills two nodes concurrently, or one while another leaves, or two when a frozen one
// resumes.
func randomCrash(r *rand.Rand) Step {
	switch r.IntN(3) {
	case 0:
		return Step{Do: Leave, Node: Any, Kills: []string{Any}, After: time.Duration(1+r.IntN(20)) * 10 * time.Millisecond}
	case 1:
		return Step{Do: Kill, Node: Any, Kills: []string{Any}}
	default:
		long := tenths(r, 5*time.Second, 7*time.Second) // long enough for the others to make new replicas elsewhere
		return Step{Do: Pause, Node: Any, For: long, Kills: []string{Any, Any}, After: long + 50*time.Millisecond}
	}
}

// randomStep returns a feasible step and updates the node count *up, which it neither raises above
// most nor lowers below three.
func randomStep(r *rand.Rand, up *int, most int, cuts bool) Step {
	kinds := []string{Pause, Throttle, Throttle, Deploy, Deploy}
	if *up > 1 {
		kinds = append(kinds, Restart, Restart, Rolling)
	}
	if *up < most {
		kinds = append(kinds, Join, Join)
	}
	if *up > 3 {
		kinds = append(kinds, Leave, Kill, Kill)
	}
	if cuts && *up > 1 {
		kinds = append(kinds, Cut, Cut, Flap)
	}
	s := Step{Do: kinds[r.IntN(len(kinds))], Node: Any}
	switch s.Do {
	case Join:
		s.Node = ""
		*up++
	case Leave, Kill:
		*up--
	case Restart:
		s.How = []string{Kill, Leave}[r.IntN(2)]
	case Rolling, Deploy:
		s.Node = ""
	case Pause:
		s.For = tenths(r, 500*time.Millisecond, 8*time.Second)
	case Throttle:
		s.For, s.Stall = tenths(r, 3*time.Second, 8*time.Second), tenths(r, 100*time.Millisecond, 400*time.Millisecond)
	case Cut:
		s.OneWay = r.IntN(4) == 0
	case Flap:
		s.For, s.Every = tenths(r, 2*time.Second, 5*time.Second), tenths(r, 300*time.Millisecond, time.Second)
	}
	return s
}

// tenths returns a random duration in [least, most], in 100 ms steps for readability.
func tenths(r *rand.Rand, least, most time.Duration) time.Duration {
	const unit = 100 * time.Millisecond
	return least + time.Duration(r.Int64N(int64((most-least)/unit)+1))*unit
}
