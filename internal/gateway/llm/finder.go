package llm

import (
	"bytes"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// These limits bound the memory of a finder.
const (
	maxLabel   = 256  // bytes of an ID or similar string; the rest is ignored
	maxReports = 1000 // per event; further ones merge into the last
	maxSteps   = 64   // per report; likewise
)

// A report is the usage of one JSON object.
type report struct {
	own   counts
	extra counts // provider-side tools
	image counts // the image tool's share of extra
	steps []step

	// From this object or its nearest ancestor.
	id, model string
	index     int // choice index plus 1, or 0
	status    workStatus

	isStep   bool // not a running total
	isOfTool bool // a tool in the output, which adds to the enclosing usage
	inArray  bool
	isBare   bool // not inside a usage field
}

// A step is the usage of a part of a call.
type step struct {
	counts
	model string
}

// rank is higher for reports more likely to cover the whole event.
func (r *report) rank() (n int) {
	if !r.isBare {
		n += 2
	}
	if !r.inArray {
		n++
	}
	return n
}

// A usageScope is an open object that has usage.
type usageScope struct {
	level       int
	own, extra  usageBuilder
	image       usageBuilder
	step        usageBuilder // the current element of a list of steps
	steps       []step
	bare        counts
	isNamed     bool // own came from a usage field
	isStep      bool
	hasOpenStep bool
}

// An openObject is a JSON object that has not ended.
type openObject struct {
	start              int32 // offset in finder.labels
	firstReport        int32 // offset in finder.reports
	id, otherID, model span
	index              int32 // choice index plus 1, or 0
	status             workStatus
	isElement          bool // of an array
	inArray            bool // at any depth
	isImageTool        bool
	modality           key   // audioKey or longCacheKey if the object's count is of that kind
	amount             int64 // the last count in the object
}

// A span is a part of finder.labels.
type span struct{ begin, end int32 }

// A finder collects an event's usage at any depth, skipping JSON written by models or clients.
// Outer usage overrides nested usage.
type finder struct {
	objects []openObject // by level, up to jsonscan.KeyDepth
	labels  []byte       // the labels of the open objects
	scopes  []usageScope // outermost first
	reports []report     // of the objects that have ended
}

func (f *finder) reset() {
	f.objects, f.labels, f.scopes, f.reports = f.objects[:0], f.labels[:0], f.scopes[:0], f.reports[:0]
}

func (f *finder) beginObject(isElement bool) {
	n := len(f.objects)
	f.objects = append(f.objects, openObject{
		start: int32(len(f.labels)), firstReport: int32(len(f.reports)), isElement: isElement,
		inArray: isElement || n > 0 && f.objects[n-1].inArray,
	})
}

func (f *finder) label(s span) string { return string(f.labels[s.begin:s.end]) }

// addNumber records n and reports whether it is usage.
func (f *finder) addNumber(s *jsonscan.Scanner[key], n int64) bool {
	leaf := s.LeafKey()
	switch {
	case leaf == inFieldKey:
		leaf = inputKey
	case leaf == outputKey, leaf == anyTextKey:
		leaf = outKey
	case leaf < tokensKey:
		return false
	}
	f.objects[s.Level()-1].amount = n
	level := usageLevel(s)
	if leaf == tokensKey && s.Level() == level+1 {
		leaf = totalKey
	}
	if level == 0 || leaf == tokensKey || s.InArray() {
		return false
	}
	if level == s.Level() {
		return s.LeafKey() == leaf && f.addBare(level, leaf, n)
	}
	h, parent := f.scopeAt(level), s.KeyAt(s.Level()-1)
	switch outer := s.KeyAt(level); {
	case leaf == topInKey, leaf == topOutKey:
		return false
	case outer == stepsKey, s.Level() > level+1 && s.KeyAt(level+1) == stepsKey:
		h.step.addCount(parent, leaf, n, parent == stepsKey)
		h.hasOpenStep = true
	case outer == extraKey:
		h.extra.addCount(parent, leaf, n, false)
		if s.KeyAt(level+1) == imageToolKey {
			h.image.addCount(parent, leaf, n, false)
		}
	default:
		h.own.addCount(parent, leaf, n, s.Level() == level+1)
		h.isNamed, h.isStep = true, outer == stepUsageKey && (h.isStep || !h.isNamed)
	}
	return true
}

// addBare records a count outside usage fields, and reports whether its name implies usage.
func (f *finder) addBare(level int, leaf key, n int64) bool {
	switch h := f.scopeAt(level); leaf {
	case topInKey, topOutKey:
		h.own.plain.set(leaf, n)
		h.isNamed = true
		return true
	default:
		h.bare.set(leaf, n)
		return false
	}
}

// usageLevel returns the level of the outermost enclosing usage key, or else of the value. It is 0
// inside model or client JSON.
func usageLevel(s *jsonscan.Scanner[key]) int {
	for level := 1; level < s.Level(); level++ {
		switch k := s.KeyAt(level); {
		case k >= usageKey && k <= stepsKey:
			return level
		case k >= argumentsKey && k <= echoKey:
			return 0
		}
	}
	return s.Level()
}

// scopeAt requires that no deeper scope is open.
func (f *finder) scopeAt(level int) *usageScope {
	if n := len(f.scopes); n == 0 || f.scopes[n-1].level != level {
		f.scopes = append(f.scopes, usageScope{level: level})
	}
	return &f.scopes[len(f.scopes)-1]
}

// closeObject runs while the scanner is still inside the object.
func (f *finder) closeObject(s *jsonscan.Scanner[key]) {
	level := len(f.objects)
	o := &f.objects[level-1]
	if n := len(f.scopes); n > 0 {
		if h := &f.scopes[n-1]; h.level == level {
			f.endScope(h, o, level > 1 && s.KeyAt(level-1) == outputKey)
			f.scopes = f.scopes[:n-1]
		} else {
			f.endInner(s, h, o)
		}
	}
	for i := int(o.firstReport); i < len(f.reports); i++ {
		f.inheritLabels(&f.reports[i], o)
	}
	f.labels, f.objects = f.labels[:o.start], f.objects[:level-1]
}

// endInner ends o, which is nested in h.
func (f *finder) endInner(s *jsonscan.Scanner[key], h *usageScope, o *openObject) {
	level := len(f.objects)
	switch {
	case h.hasOpenStep && o.isElement:
		if len(h.steps) < maxSteps {
			h.steps = append(h.steps, step{model: f.label(o.model)})
		}
		sum := h.step.sum()
		h.steps[len(h.steps)-1].addAll(&sum)
		h.step, h.hasOpenStep = usageBuilder{}, false
	case o.modality == audioKey && s.KeyAt(level-1).splitsCount():
		h.own.addAudio(s.KeyAt(level-1), o.amount)
	case o.modality == longCacheKey:
		h.own.plain.set(longCacheKey, o.amount)
	}
}

// endScope turns h into a report. isOutput marks o as a model output item.
func (f *finder) endScope(h *usageScope, o *openObject, isOutput bool) {
	r := report{own: h.own.sum(), extra: h.extra.sum(), image: h.image.sum(), steps: h.steps, isStep: h.isStep, inArray: o.inArray}
	switch {
	case r.own.hasTokens():
		for i := int(o.firstReport); i < len(f.reports); i++ {
			if f.reports[i].isOfTool {
				r.extra.addAll(&f.reports[i].own)
				r.image.addAll(&f.reports[i].image)
			}
		}
	case int(o.firstReport) < len(f.reports): // the call's usage is deeper than that of its tools
		inner := &f.reports[len(f.reports)-1]
		inner.extra.addAll(&r.extra)
		inner.image.addAll(&r.image)
		return
	case !r.own.isZero() || len(r.steps) > 0:
	case !r.extra.isZero():
		r.own, r.extra, r.isOfTool = r.extra, counts{}, isOutput
	case h.bare.isComplete():
		r.own, r.isBare = h.bare, true
	default:
		return
	}
	if f.reports = f.reports[:o.firstReport]; len(f.reports) < maxReports {
		f.reports = append(f.reports, r)
		return
	}
	f.reports[maxReports-1].own.addAll(&r.own)
}

func (f *finder) inheritLabels(r *report, o *openObject) {
	if r.id == "" {
		r.id = f.label(o.id)
	}
	if r.model == "" {
		r.model = f.label(o.model)
	}
	if r.index == 0 {
		r.index = int(o.index)
	}
	if r.status == statusUnknown {
		r.status = o.status
	}
}

// hasCompleteUsage reports whether f has seen input and output counts, even in open objects.
func (f *finder) hasCompleteUsage() bool {
	for i := range f.scopes {
		if c := f.scopes[i].own.sum(); c.isComplete() {
			return true
		}
	}
	return len(f.reports) > 0 && f.reports[0].own.isComplete()
}

// A workStatus is the state of the work on an object.
type workStatus uint8

const (
	statusUnknown workStatus = iota
	statusRunning            // more usage will follow
	statusIdle               // more work may start
	statusDone
	statusFailed
)

// parseStatus treats unknown names as running.
func parseStatus(status []byte) workStatus {
	if namesError(status) {
		return statusFailed
	}
	var buffer [jsonscan.NameLen]byte
	name := appendNormalized(buffer[:0], status[:min(len(status), jsonscan.NameLen)])
	switch string(name) {
	case "idle":
		return statusIdle
	case "complete", "done", "ok", "success", "expired", "incomplete", "terminated", "finished", "ended", "closed", "stopped":
		return statusDone
	}
	for _, end := range [...]string{"completed", "succeeded", "cancelled", "canceled", "exceeded"} {
		if bytes.HasSuffix(name, []byte(end)) {
			return statusDone
		}
	}
	return statusRunning
}
