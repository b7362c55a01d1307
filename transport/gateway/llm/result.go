package llm

import (
	"github.com/noriahq/noria/bucket/usage"
)

// A Result is the outcome of a call, as a Meter found it.
type Result struct {
	// Parts are the usage to charge, by model. The first one has no Model, and belongs to the model that answered. There are
	// none if the call costs nothing.
	Parts []Part

	// Model and ServiceTier are those that the answer names, or empty. ServiceTier is in lower case.
	Model, ServiceTier string

	// Speed and Region are the inference speed and region that the usage names, in lower case, or empty.
	Speed, Region string

	// ID is the ID of the answer if the request has Hidden.Continues, or empty.
	ID string

	Basis Basis
	Exact bool // the upstream reported all tokens

	// File is the ID of the file that a request with the BatchRole UploadsFile or JoinsParts has made, or empty.
	File string

	// Work is not nil if the call has started work on an object that outlives it.
	Work *Work

	// Sightings are the usage of objects that the call has only read or renamed. If there are Parts too, that is
	// true only if one of these objects is known. Otherwise the call has started work, and the Parts count.
	Sightings []Sighting
}

// A Part is the usage of one model in a call.
type Part struct {
	Model  string
	Counts usage.Counts
}

// A Basis is the source of a Result's Parts.
type Basis uint8

// The bases.
const (
	NoWork      Basis = iota // no model ran: the answer is an error without output, or the call only stores or reads
	Reported                 // the upstream reported the usage
	Estimated                // a whole answer had no usage
	Interrupted              // the answer ended before its usage
	Pending                  // the answer came before the work was done
	Uncounted                // the answer of an unknown API had neither usage nor output, so there are no Parts
)

// Counts returns the sum of r's parts.
func (r *Result) Counts() usage.Counts { return sumOf(r.Parts) }

// Usage returns the tokens of all of r's parts.
func (r *Result) Usage() Usage {
	c := r.Counts()
	return Usage{Input: c.InputTokens(), Cached: c[usage.Cached], Output: c.OutputTokens(), Exact: r.Exact}
}

// Unanswered returns the usage to charge for c if its client disconnects before the answer begins. An upstream stops
// generating a stream, so only the prompt counts. It finishes any other answer, so the full estimate counts.
func (c *Call) Unanswered() Usage {
	if c.Stream {
		return Usage{Input: c.Prompt}
	}
	return Usage{Input: c.Prompt, Output: c.MaxOutput}
}

// An ending is the way in which an answer has ended.
type ending struct {
	isEarly  bool // the body was not read to its end
	isOpaque bool // the text does not show how much the upstream generated
}

// result returns the outcome of q, whose answer has ended.
func (a *answer) result(q *Request, end ending) Result {
	s := a.subject
	if !q.watchesObjects() {
		a.subject = nil // it has only looked for the ID
	}
	r := a.charge(q, end)
	a.subject = s
	if q.Hidden.Continues && s.hasID() {
		r.ID = s.id
	}
	return r
}

// charge is result without the ID.
func (a *answer) charge(q *Request, end ending) Result {
	prompt := q.Prompt
	if a.output.weight == 0 {
		prompt = mostCounted // without output, a total is all input
	}
	r := Result{Parts: a.reportedParts(prompt), Model: a.model, ServiceTier: a.tier, Speed: a.speed, Region: a.region}
	for i := range a.slots {
		if a.slots[i].model != "" {
			r.Model = a.slots[i].model
		}
	}
	reported := r.Counts()
	hasUsage, hasOutput := reported != usage.Counts{}, a.output.weight+a.guess.weight > 0
	switch {
	case q.Batch == UploadsFile && !hasUsage:
		return Result{File: a.subject.id}
	case q.Batch == JoinsParts && !hasUsage:
		return Result{File: a.subject.innerID}
	case q.isRefused && (reported.OutputTokens() == 0 || a.subject.isRead(q, hasUsage, hasOutput)):
		return Result{}
	case a.subject.isRead(q, hasUsage, hasOutput):
		return Result{ServiceTier: a.tier, Sightings: a.subject.takeSightings()}
	case a.isPage, (a.hasFailed || a.isError) && !hasOutput && !a.isFailureCounted && (!a.final || reported.OutputTokens() <= 1) && !a.subject.isPending(q):
		return Result{}
	case hasUsage:
		a.addEstimate(&r, q, end)
		if sightings := a.subject.mayBeRead(q, hasOutput); len(sightings) > 0 {
			r.Sightings = sightings
		}
	case q.cost == free, q.cost == stored && !hasOutput && !q.Background:
		return Result{}
	case q.cost == unknown && !q.MakesVideo() && !hasOutput && !end.isOpaque && !end.isEarly && !(q.input == hasInput && a.subject.isRunning()):
		r.Basis = Uncounted
		if a.subject.isOpen() {
			r.Basis = Pending
		}
	default:
		a.addEstimate(&r, q, end)
	}
	a.subject.addWork(&r, q)
	return r
}

// addEstimate adds to r the tokens of q that the upstream has not reported, and sets r's basis.
func (a *answer) addEstimate(r *Result, q *Request, end ending) {
	reported := r.Counts()
	in, out := reported.InputTokens(), reported.OutputTokens()
	seen := a.output
	if out == 0 {
		seen = output{weight: a.output.weight + a.guess.weight, events: a.guess.events}
	}
	rest := seen.tokensSince(a.counted, a.charsPerToken)
	if end.isEarly && a.slotsAreChoices() && a.finishes < a.choicesSeen && len(a.slots) < int(a.choicesSeen) { // the reports leave out the other choices
		rest = max(rest, seen.tokensSince(output{}, a.charsPerToken)-out)
	}
	r.Exact = in > 0 && a.final && rest == 0
	if q.Stated && q.MaxOutput > 0 { // the upstream may not obey the maximum, so the text counts by half at least
		rest = min(rest, max(q.MaxOutput-out, rest/2, seen.events-a.counted.events))
	}
	isPending := a.subject.hasID() && (q.Background || a.subject.isRunning() && !end.isEarly && !q.Stream) && !(r.Exact && out > 0)
	if (end.isOpaque || isPending) && (in == 0 || out == 0) {
		rest = max(rest, q.MaxOutput-out)
		r.Exact = r.Exact && rest == 0
	}
	more := usage.Counts{usage.Output: rest, usage.Images: max(q.images-reported[usage.Images], 0)}
	more[usage.Seconds] = q.media.unreportedSeconds(a, &reported, end)
	if in == 0 {
		more[usage.Input] = q.Prompt + q.densePrompt
	}
	r.Parts = addPart(r.Parts, "", &more)
	switch {
	case r.Exact, reported[usage.Seconds]+reported[usage.Searches] > 0 && in+out == 0 && !end.isEarly:
		r.Basis = Reported
	case isPending:
		r.Basis = Pending
	case end.isEarly, a.hasFailed:
		r.Basis = Interrupted
	default:
		r.Basis = Estimated
	}
}

// slotsAreChoices reports whether the upstream reports the usage of each choice.
func (a *answer) slotsAreChoices() bool { return len(a.slots) > 0 && a.slots[0].index != 0 }
