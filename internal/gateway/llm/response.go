package llm

import (
	"slices"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
	"github.com/noriahq/noria/internal/money"
)

// A stream may report usage several times, per choice or for the whole call. This file merges the
// reports. A bare report has counts outside any usage field, and a step is the usage of part of a
// call. Sightings are reports about provider-side objects, such as batches. A weight is a text
// length in tenths of a character.

// Choice indexes beyond maxChoices count as one.
const maxChoices = 1024

// A response is a Meter's parsing state. Fields used for every event come first.
type response struct {
	event
	finder finder

	events        bool // server-sent events
	isUnknownAPI  bool // any string in a stream may be output, and adds to guess
	wantsModel    bool // no model has been named yet
	clientGone    bool // further output is not forwarded
	ignoreRest    bool // output continued after the disconnect
	isQuiet       bool // the last event had no output, or marked its end
	charsPerToken int64
	output, guess output
	tracker       *objectTracker // nil if stored objects do not matter

	multiChoice bool
	isList      bool  // each element of a top-level list is a choice
	elements    int   // elements of that list so far
	choicesSeen int32 // highest choice index plus 1
	finishes    int32 // choices that have ended
	finished    int32 // index of the last ended choice plus 1, or 0

	latest                    []report // per choice, or for the whole call at index 0
	counted                   output   // the output that the reports cover
	final                     bool     // a report covers everything so far, not just the start
	declaredHTML, isErrorPage bool     // a proxy's HTML error page
	isNamed                   bool     // a report came from a usage field
	hasFailed                 bool     // an event was an error
	isFailureCounted          bool     // usage came with that error or after it
	model                     string   // the first one named
	tier                      string
	speed, region             string
	imageModel                string
	timeline                  timeline
}

// clone returns a deep copy.
func (a *response) clone() *response {
	c := *a
	f := &c.finder
	f.objects, f.labels, f.scopes, f.reports = slices.Clone(f.objects), slices.Clone(f.labels), slices.Clone(f.scopes), slices.Clone(f.reports)
	for i := range f.scopes {
		f.scopes[i].steps = slices.Clone(f.scopes[i].steps)
	}
	for i := range f.reports {
		f.reports[i].steps = slices.Clone(f.reports[i].steps)
	}
	c.latest = slices.Clone(c.latest)
	if c.tracker != nil {
		c.tracker = new(*c.tracker)
		c.tracker.sightings = slices.Clone(c.tracker.sightings)
	}
	return &c
}

// EndEvent commits the current event and starts the next.
func (a *response) EndEvent(s *jsonscan.Scanner[key]) {
	for len(a.finder.objects) > 0 { // truncated event
		a.closeObject(s)
	}
	if a.isError {
		a.hasFailed, a.isFailureCounted, a.guess.weight = true, false, a.guessBegin
		if s.IsStopped() {
			a.output.weight = a.begin // the text is the error message
		}
	}
	hasText, hasGuess := a.output.weight != a.begin, a.guess.weight != a.guessBegin
	if hasText {
		a.output.events++
	}
	if hasText || hasGuess {
		a.guess.events++
	}
	a.isQuiet, a.choicesSeen = a.isFinish || !hasText && !hasGuess, max(a.choicesSeen, a.choice)
	if len(a.finder.reports) > 0 && !a.ignoreRest {
		a.addReports(s.IsList(), hasText)
	}
	if a.tracker != nil {
		a.tracker.endEvent(len(a.latest) == 0 && a.output.weight == 0)
	}
	if a.isFinish && a.choiceCount == 1 {
		a.finished, a.finishes = a.choice, a.finishes+1
	}
	a.ignoreRest = a.ignoreRest || a.hasLateOutput
	a.finder.reset()
	a.event = event{begin: a.output.weight, guessBegin: a.guess.weight}
}

// addReports adds the event's highest-ranked reports. Array elements are summed; others are duplicates.
func (a *response) addReports(isElement, hasText bool) {
	reports := a.finder.reports
	best := slices.MaxFunc(reports, func(x, y report) int { return x.rank() - y.rank() })
	if best.isBare && a.isNamed {
		return
	}
	a.isNamed = !best.isBare
	var whole *report
	for i := range reports {
		r := &reports[i]
		if r.rank() != best.rank() {
			continue
		}
		if i == 0 && len(reports) == 1 {
			r.own.raise(a.listedCounts())
		}
		if a.tracker != nil {
			a.tracker.addSighting(r, a.region, a.isSum, a.events || isElement)
		}
		switch r.index = a.choiceOf(r, isElement); {
		case r.index != 0:
			a.addReport(r, hasText)
		case whole == nil:
			whole = r
		case r.inArray:
			whole.addElement(r)
		default:
			whole.own.raise(&r.own)
		}
	}
	if whole != nil {
		a.addReport(whole, hasText)
	}
	a.final, a.isFailureCounted = a.final || !a.isStart, true
}

func (a *response) listedCounts() *counts {
	var c counts
	c.numbers[searchesKey-firstCount], c.numbers[imagesKey-firstCount] = a.searches, a.images
	return &c
}

// addElement merges a sibling array element's report, keeping each model.
func (r *report) addElement(other *report) {
	if len(r.steps) == 0 {
		r.steps = append(r.steps, step{r.own, r.model})
	}
	steps := other.steps
	if len(steps) == 0 {
		steps = []step{{other.own, other.model}}
	}
	for _, one := range steps {
		if i := slices.IndexFunc(r.steps, func(s step) bool { return s.model == one.model }); i >= 0 || len(r.steps) >= maxSteps {
			r.steps[max(i, 0)].addAll(&one.counts)
		} else {
			r.steps = append(r.steps, one)
		}
	}
	r.own.addAll(&other.own)
	r.extra.addAll(&other.extra)
	r.image.addAll(&other.image)
}

// choiceOf returns r's choice index plus 1, or 0 for the whole call.
func (a *response) choiceOf(r *report, isElement bool) int {
	switch {
	case r.index != 0 && (a.choices || a.multiChoice || isElement):
		return r.index
	case a.choiceCount == 1:
		return int(a.choice)
	case a.hasOnlyUsage() && !slices.ContainsFunc(a.latest, func(old report) bool { return old.index == int(a.finished) }):
		return int(a.finished) // llama.cpp reports each choice after its end, without an index
	case isElement && a.isList && r.own.isComplete():
		a.elements = min(a.elements, maxChoices) + 1
		return a.elements
	}
	return 0
}

// addReport updates the latest report of r's choice. hasText means that output came with r.
func (a *response) addReport(r *report, hasText bool) {
	i := slices.IndexFunc(a.latest, func(old report) bool { return old.index == r.index })
	if i < 0 {
		i, a.latest = len(a.latest), append(a.latest, report{index: r.index})
	}
	last := &a.latest[i]
	before := last.outputTokens()
	last.own.update(&r.own)
	if !r.extra.isZero() {
		last.extra, last.image = r.extra, r.image
	}
	if len(r.steps) > 0 {
		last.steps = r.steps
	}
	if r.model != "" {
		last.model = r.model
	}
	last.id, last.status = r.id, r.status
	if last.outputTokens() != before || !hasText && r.outputTokens() > 0 {
		a.counted = a.output // r also counts the text of its own event
	}
	if r.own.isComplete() { // whole-call and per-choice reports replace each other
		a.latest = slices.DeleteFunc(a.latest, func(other report) bool { return (other.index == 0) != (r.index == 0) })
	}
}

// outputTokens includes tokens implied by the total.
func (r *report) outputTokens() int64 {
	c := r.own.byKind(0)
	return c.OutputTokens()
}

// reportedParts returns the reported usage by model. Of a bare total, prompt tokens count as input.
func (a *response) reportedParts(prompt int64) []Part {
	var whole, choices []Part
	for i := range a.latest {
		if r := &a.latest[i]; r.index == 0 {
			whole = r.splitImageTool(r.appendParts(whole, prompt), a.imageModel)
		} else {
			choices = r.appendParts(choices, prompt)
		}
	}
	if c, w := sumOf(choices), sumOf(whole); len(whole) == 0 || c.Tokens() > w.Tokens() {
		return choices
	}
	return whole
}

// appendParts adds r's usage, preferring its steps unless they sum to less.
func (r *report) appendParts(parts []Part, prompt int64) []Part {
	own := r.own.byKind(prompt)
	var steps []Part
	for i := range r.steps {
		c := r.steps[i].byKind(prompt)
		c[money.Seconds], c[money.Images], c[money.Searches] = 0, 0, 0
		steps = addPart(steps, r.steps[i].model, &c)
	}
	if sum := sumOf(steps); len(steps) > 0 && sum.Tokens() >= own.Tokens() {
		last := &steps[len(steps)-1].Counts
		hidden := min(max(own[money.Reasoning]-sum[money.Reasoning], 0), last[money.Output]) // steps may not show their reasoning
		last[money.Output], last[money.Reasoning] = last[money.Output]-hidden, last[money.Reasoning]+hidden
		clear(own[:money.Seconds])
	} else {
		steps = nil
	}
	extra := r.extra.byKind(maxCount)
	for _, k := range [...]money.Kind{money.Images, money.Searches} { // both count the same ones
		own[k], extra[k] = max(own[k], extra[k]), 0
	}
	own.Add(&extra)
	parts = addPart(parts, "", &own)
	for i := range steps {
		parts = addPart(parts, steps[i].Model, &steps[i].Counts)
	}
	return parts
}

// splitImageTool moves the image tool's usage from the first part to its own model's.
func (r *report) splitImageTool(parts []Part, model string) []Part {
	if !r.image.hasTokens() {
		return parts
	}
	own, tool := &parts[0].Counts, r.image.byKind(maxCount)
	tool[money.Images] = own[money.Images]
	for k := range tool {
		tool[k] = min(tool[k], own[k])
		own[k] -= tool[k]
	}
	return addPart(parts, model, &tool)
}

func addPart(parts []Part, model string, c *money.Counts) []Part {
	if i := slices.IndexFunc(parts, func(p Part) bool { return p.Model == model }); i >= 0 || len(parts) > maxSteps {
		parts[max(i, 0)].Counts.Add(c)
		return parts
	}
	return append(parts, Part{Model: model, Counts: *c})
}

func sumOf(parts []Part) (sum money.Counts) {
	for i := range parts {
		sum.Add(&parts[i].Counts)
	}
	return sum
}
