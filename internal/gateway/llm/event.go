package llm

import (
	"bytes"
	"strings"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// These callbacks extract output text and usage while a response's JSON is scanned. A key
// classifies a field name. The finder collects usage, and the tracker notes provider-side objects,
// such as batches. A weight is a text length in tenths of a character, and guess is the text that
// may be output in an unknown API.

// An event is the parsing state of one event or non-streaming response.
type event struct {
	begin, guessBegin int64 // weights of response.output and response.guess at the start

	hasUsage      bool
	choices       bool // has a choices array
	hasChoice     bool // which is not empty
	isError       bool
	isStart       bool // its usage covers only the start
	isFinish      bool // it marks the end of the output
	hasLateOutput bool // output after the client disconnected
	isSum         bool // its usage is a running total

	choice, choiceCount int32 // choice is the last index plus 1
	searches, images    int64 // listed in the event, regardless of usage

	label      key  // the label (ID, model, status and so on) being read, or noKey
	labelStart int  // its start in finder.labels
	word       word // the current string, for unknown APIs
}

func (e *event) hasOnlyUsage() bool { return e.hasUsage && e.choices && !e.hasChoice }

// OnValue implements jsonscan.Handler.
func (a *response) OnValue(s *jsonscan.Scanner[key], b byte) {
	if s.Level() == 0 {
		a.isErrorPage = a.isErrorPage || b == '<' && a.declaredHTML
		return
	}
	if s.KeyAt(1) == choicesKey {
		switch {
		case s.Depth() == 1 && b == '[':
			a.choices = true
		case s.Depth() <= 2:
			a.hasChoice = true
		}
	}
	switch leaf := s.LeafKey(); {
	case leaf < firstLabel || leaf > queriesKey:
	case leaf <= otherIDKey && a.tracker == nil, isInUserData(s):
	case b != '"':
		a.isError = a.isError || leaf == errorKey && b == '{'
	case leaf.isLabel(), leaf == finishKey:
		a.label, a.labelStart = leaf, len(a.finder.labels)
	case leaf == queriesKey:
		a.searches++
	}
}

// OnOpen implements jsonscan.Handler.
func (a *response) OnOpen(s *jsonscan.Scanner[key]) {
	if s.Level() < jsonscan.KeyDepth {
		a.finder.beginObject(s.IsElement())
	}
}

// OnClose implements jsonscan.Handler.
func (a *response) OnClose(s *jsonscan.Scanner[key]) {
	if s.Level() == len(a.finder.objects) {
		a.closeObject(s)
	}
}

func (a *response) closeObject(s *jsonscan.Scanner[key]) {
	if a.tracker != nil {
		a.tracker.onObjectEnd(&a.finder)
	}
	if o := &a.finder.objects[len(a.finder.objects)-1]; o.isImageTool && o.model != (span{}) {
		a.imageModel = a.finder.label(o.model)
	}
	a.finder.closeObject(s)
}

// OnText implements jsonscan.Handler.
func (a *response) OnText(s *jsonscan.Scanner[key], letters []byte) {
	switch leaf := s.LeafKey(); {
	case len(letters) == 0:
	case a.label != noKey:
		room := maxLabel - (len(a.finder.labels) - a.labelStart)
		a.finder.labels = append(a.finder.labels, letters[:min(len(letters), room)]...)
	case a.isNewOutput(s):
		a.addOutput(letters)
	case leaf == errorKey:
		a.isError = a.isError || !isInUserData(s)
	case a.isUnknownAPI && s.Level() > 0 && leaf != traceKey && !isInError(s):
		a.word.add(leaf, letters, a.charsPerToken)
	}
}

// OnStringEnd implements jsonscan.Handler.
func (a *response) OnStringEnd(s *jsonscan.Scanner[key]) {
	if a.label == noKey {
		if a.isUnknownAPI {
			a.endWord()
		}
		return
	}
	f := &a.finder
	o, text, whole := &f.objects[s.Level()-1], f.labels[a.labelStart:], span{int32(a.labelStart), int32(len(f.labels))}
	var keep *span
	switch label := a.label; {
	case len(text) == 0:
	case label == idKey:
		keep = &o.id
	case label == otherIDKey && a.tracker != nil:
		if keep = &o.otherID; !a.tracker.isInPath(f.labels[keep.begin:keep.end]) && a.tracker.isInPath(text) {
			*keep = span{}
		}
	case label == modelKey:
		keep = &o.model
		if a.wantsModel || a.model == "" && isInEnvelope(s) {
			a.model, a.wantsModel = string(text), false
		}
	default:
		a.onLabel(s, o, text)
	}
	if keep != nil && *keep == (span{}) {
		*keep = whole
	} else {
		f.labels = f.labels[:a.labelStart]
	}
	a.label = noKey
}

// onLabel handles a label of o that is not retained.
func (a *response) onLabel(s *jsonscan.Scanner[key], o *openObject, text []byte) {
	switch label := a.label; {
	case label == tierKey, label == typeKey && s.KeyAt(s.Level()-1) == tierKey:
		if !bytes.EqualFold([]byte(a.tier), text) {
			a.tier = strings.ToLower(string(text))
		}
	case label == speedKey && s.KeyAt(s.Level()-1) == usageKey:
		a.speed = strings.ToLower(string(text))
	case label == regionKey && s.KeyAt(s.Level()-1) == usageKey:
		a.region = strings.ToLower(string(text))
	case label == typeKey && string(text) == imageTool:
		o.isImageTool = true
	case label == modalityKey && bytes.EqualFold(text, []byte("audio")):
		o.modality = audioKey
	case label == modalityKey && string(text) == "1h":
		o.modality = longCacheKey
	case label == finishKey:
		a.isFinish, a.isError = true, a.isError || namesError(text)
	case label == statusKey:
		o.status = parseStatus(text)
		a.isError = a.isError || s.Level() <= 2 && o.status == statusFailed
	case label == typeKey && s.Level() == 1:
		a.isError = a.isError || namesError(text)
		a.isStart, a.isSum = bytes.HasSuffix(text, []byte("start")), bytes.HasSuffix(text, []byte("usage"))
	case label == typeKey && string(text) == "web_search_call":
		a.searches++
	case label == typeKey && string(text) == "image_generation_call":
		a.images++
	}
}

// namesError classifies a status or event type.
func namesError(name []byte) bool {
	for _, end := range [...]string{"error", "failed", "failure"} {
		if len(name) >= len(end) && bytes.EqualFold(name[len(name)-len(end):], []byte(end)) {
			return true
		}
	}
	return false
}

// isInUserData reports whether a client or model may have written the current value.
func isInUserData(s *jsonscan.Scanner[key]) bool {
	for level := 1; level < s.Level(); level++ {
		if k := s.KeyAt(level); k >= argumentsKey && k <= metadataKey {
			return true
		}
	}
	return false
}

// isInEnvelope reports whether the current value describes the whole response rather than, say, a tool.
func isInEnvelope(s *jsonscan.Scanner[key]) bool {
	return s.Level() == 1 || s.Level() == 2 && (s.KeyAt(1) == responseKey || s.KeyAt(1) == messageKey)
}

func isInError(s *jsonscan.Scanner[key]) bool {
	for level := 1; level <= s.Level() && level < jsonscan.KeyDepth; level++ {
		if s.KeyAt(level) == errorKey {
			return true
		}
	}
	return false
}

// feed counts everything after invalid JSON as output.
func (a *response) feed(s *jsonscan.Scanner[key], text []byte) {
	if rest := s.Feed(text, a); len(rest) > 0 {
		a.addOutput(rest)
	}
}

// KeyOf implements jsonscan.Handler.
func (*response) KeyOf(name []byte) key { return keyOf(name) }

// isNewOutput reports whether the current string is model output not sent before.
func (a *response) isNewOutput(s *jsonscan.Scanner[key]) bool {
	leaf := s.LeafKey()
	switch s.Level() {
	case 0:
		return false
	case 1:
		return leaf == deltaKey || leaf == contentKey || leaf == responseKey || leaf == anyTextKey || leaf == repeatedKey && !a.events
	}
	switch s.KeyAt(1) {
	case choicesKey, deltaKey, messageKey, outputKey, candidateKey, contentKey:
	default:
		return false
	}
	if leaf >= contentKey && leaf <= repeatedKey {
		return true
	}
	for level := 2; level < min(s.Level()+1, jsonscan.KeyDepth); level++ {
		if s.KeyAt(level) == argumentsKey || s.KeyAt(level) == inFieldKey {
			return true
		}
	}
	return false
}

// OnNumber implements jsonscan.Handler.
func (a *response) OnNumber(s *jsonscan.Scanner[key], n int64, hasFraction bool) {
	if hasFraction && (s.LeafKey() == secondsKey || s.LeafKey() == durationKey) {
		n++
	}
	switch {
	case s.Level() == 0 || s.Level() >= jsonscan.KeyDepth:
	case s.Level() == 1 && s.LeafKey() == durationKey:
		a.timeline.seconds = n
	case s.LeafKey() != indexKey:
		a.hasUsage = a.finder.addNumber(s, n) || a.hasUsage
	default:
		index := int32(min(n, maxChoices)) + 1
		a.finder.objects[s.Level()-1].index = index
		if s.Level() == 2 && s.KeyAt(1) == choicesKey {
			a.choice, a.choiceCount = index, a.choiceCount+1
		}
	}
}
