package llm

import "github.com/noriahq/noria/internal/money"

// This file decides what a response costs: its reported usage, plus an estimate for the rest. The
// estimate uses the output's weight, its length in tenths of a character. guess is the text that
// may be output in an unknown API.

// A Result is a metered call's outcome.
type Result struct {
	// Parts is the usage to charge, by model, or empty if free. The first has no Model and belongs
	// to the responding model.
	Parts []Part

	// Model and the lowercase ServiceTier come from the response, and may be empty.
	Model, ServiceTier string

	// Speed and Region come from the usage, in lowercase, and may be empty.
	Speed, Region string

	// ID is the response ID, if Hidden.Continues is set.
	ID string

	Basis Basis
	Exact bool // the upstream reported all tokens

	// File is the file ID created by UploadsFile or JoinsParts, or empty.
	File string

	// Work is set if the call started work on an object that outlives it.
	Work *Work

	// Sightings is the usage of stored objects that the call only read or renamed. If Parts is set
	// too and none of these objects is known, the call started work and Parts counts instead.
	Sightings []Sighting
}

// A Part is the usage of one model in a call.
type Part struct {
	Model  string
	Counts money.Counts
}

// A Basis is the source of a Result's Parts.
type Basis uint8

// The bases.
const (
	NoWork      Basis = iota // no model ran: an error without output, a store or a read
	Reported                 // the upstream reported the usage
	Estimated                // a whole response had no usage
	Interrupted              // the response ended before its usage
	Pending                  // the response came before the work was done
	Uncounted                // an unknown API returned neither usage nor output; no Parts
)

// Counts returns the sum of r's parts.
func (r *Result) Counts() money.Counts { return sumOf(r.Parts) }

// Usage returns the tokens of all of r's parts.
func (r *Result) Usage() Usage {
	c := r.Counts()
	return Usage{Input: c.InputTokens(), Cached: c[money.Cached], Output: c.OutputTokens(), Exact: r.Exact}
}

// Unanswered returns the charge if the client disconnects before the response begins: the prompt
// for a stream, which the upstream stops, and otherwise the full estimate.
func (c *Call) Unanswered() Usage {
	if c.Stream {
		return Usage{Input: c.Prompt}
	}
	return Usage{Input: c.Prompt, Output: c.MaxOutput}
}

type endState struct {
	isEarly  bool // the body was not read to its end
	isOpaque bool // the text does not show how much the upstream generated
}

func (a *response) result(q *Request, end endState) Result {
	s := a.tracker
	if !q.watchesObjects() {
		a.tracker = nil // it has only looked for the ID
	}
	r := a.charge(q, end)
	a.tracker = s
	if q.Hidden.Continues && s.hasID() {
		r.ID = s.id
	}
	return r
}

// charge is result without the ID.
func (a *response) charge(q *Request, end endState) Result {
	prompt := q.Prompt
	if a.output.weight == 0 {
		prompt = maxCount // without output, a total is all input
	}
	r := Result{Parts: a.reportedParts(prompt), Model: a.model, ServiceTier: a.tier, Speed: a.speed, Region: a.region}
	for i := range a.latest {
		if a.latest[i].model != "" {
			r.Model = a.latest[i].model
		}
	}
	reported := r.Counts()
	hasUsage, hasOutput := reported != money.Counts{}, a.output.weight+a.guess.weight > 0
	switch {
	case q.Batch == UploadsFile && !hasUsage:
		return Result{File: a.tracker.id}
	case q.Batch == JoinsParts && !hasUsage:
		return Result{File: a.tracker.innerID}
	case q.isError && (reported.OutputTokens() == 0 || a.tracker.isRead(q, hasUsage, hasOutput)):
		return Result{}
	case a.tracker.isRead(q, hasUsage, hasOutput):
		return Result{ServiceTier: a.tier, Sightings: a.tracker.takeSightings()}
	case a.isErrorPage, (a.hasFailed || a.isError) && !hasOutput && !a.isFailureCounted &&
		(!a.final || reported.OutputTokens() <= 1) && !a.tracker.isPending(q):
		return Result{}
	case hasUsage:
		a.addEstimate(&r, q, end)
		if sightings := a.tracker.possibleReads(q, hasOutput); len(sightings) > 0 {
			r.Sightings = sightings
		}
	case q.cost == free, q.cost == stored && !hasOutput && !q.Background:
		return Result{}
	case q.cost == unknown && !q.MakesVideo() && !hasOutput && !end.isOpaque && !end.isEarly &&
		!(q.input == hasInput && a.tracker.isRunning()):
		r.Basis = Uncounted
		if a.tracker.isOpen() {
			r.Basis = Pending
		}
	default:
		a.addEstimate(&r, q, end)
	}
	a.tracker.addWork(&r, q)
	return r
}

// addEstimate fills in unreported tokens and sets r.Basis.
func (a *response) addEstimate(r *Result, q *Request, end endState) {
	reported := r.Counts()
	in, out := reported.InputTokens(), reported.OutputTokens()
	seen := a.output
	if out == 0 {
		seen = output{weight: a.output.weight + a.guess.weight, events: a.guess.events}
	}
	rest := seen.tokensSince(a.counted, a.charsPerToken)
	// the reports leave out the other choices
	if end.isEarly && a.reportsPerChoice() && a.finishes < a.choicesSeen && len(a.latest) < int(a.choicesSeen) {
		rest = max(rest, seen.tokensSince(output{}, a.charsPerToken)-out)
	}
	r.Exact = in > 0 && a.final && rest == 0
	if q.Stated && q.MaxOutput > 0 { // the upstream may ignore the maximum, so count at least half the text
		rest = min(rest, max(q.MaxOutput-out, rest/2, seen.events-a.counted.events))
	}
	isPending := a.tracker.hasID() && (q.Background || a.tracker.isRunning() && !end.isEarly && !q.Stream) && !(r.Exact && out > 0)
	if (end.isOpaque || isPending) && (in == 0 || out == 0) {
		rest = max(rest, q.MaxOutput-out)
		r.Exact = r.Exact && rest == 0
	}
	more := money.Counts{money.Output: rest, money.Images: max(q.images-reported[money.Images], 0)}
	more[money.Searches] = max(q.searches-reported[money.Searches], 0)
	more[money.Seconds] = q.media.unreportedSeconds(a, &reported, end)
	if in == 0 {
		more[money.Input] = q.Prompt + q.densePrompt
	}
	r.Parts = addPart(r.Parts, "", &more)
	switch {
	case r.Exact, reported[money.Seconds]+reported[money.Searches] > 0 && in+out == 0 && !end.isEarly:
		r.Basis = Reported
	case isPending:
		r.Basis = Pending
	case end.isEarly, a.hasFailed:
		r.Basis = Interrupted
	default:
		r.Basis = Estimated
	}
}

func (a *response) reportsPerChoice() bool { return len(a.latest) > 0 && a.latest[0].index != 0 }
