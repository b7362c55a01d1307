package llm

import (
	"bytes"
	"strings"

	"github.com/noriahq/noria/transport/gateway/internal/jsonscan"
)

// An event is the state of reading one event, or the whole answer if it is not a stream.
type event struct {
	begin, guessBegin int64 // weights of answer.output and answer.guess at the start of the event

	hasUsage bool
	choices  bool // the event has an array called choices
	filled   bool // that array is not empty
	isError  bool
	isStart  bool // its type shows that its usage covers only the beginning of the answer
	isFinish bool // it marks the end of the output
	isBeyond bool // it has output that came after the client had left
	isSum    bool // its type shows that its usage is a running total

	choice, choiceCount int32 // number of the last choice plus 1, and how many the event has
	searches, images    int64 // those that the event lists, whatever its usage says

	label      key  // the key of the label that is being read, or noKey
	labelStart int  // its start in finder.labels
	word       word // the string that is being read, if answer.guesses is set
}

// hasOnlyUsage reports whether the event has usage and no output.
func (e *event) hasOnlyUsage() bool { return e.hasUsage && e.choices && !e.filled }

// OnValue records that a value begins with the byte b.
func (a *answer) OnValue(s *jsonscan.Scanner[key], b byte) {
	if s.Level() == 0 {
		a.isPage = a.isPage || b == '<' && a.mayBePage
		return
	}
	if s.KeyAt(1) == choicesKey {
		switch {
		case s.Depth() == 1 && b == '[':
			a.choices = true
		case s.Depth() <= 2:
			a.filled = true
		}
	}
	switch leaf := s.LeafKey(); {
	case leaf < firstLabel || leaf > queriesKey:
	case leaf <= otherIDKey && a.subject == nil, isInForeign(s):
	case b != '"':
		a.isError = a.isError || leaf == errorKey && b == '{'
	case leaf.isLabel(), leaf == finishKey:
		a.label, a.labelStart = leaf, len(a.found.labels)
	case leaf == queriesKey:
		a.searches++
	}
}

// OnOpen records that an object begins at the scanner's level.
func (a *answer) OnOpen(s *jsonscan.Scanner[key]) {
	if s.Level() < jsonscan.KeyDepth {
		a.found.beginObject(s.IsElement())
	}
}

// OnClose records that the object at the scanner's level ends.
func (a *answer) OnClose(s *jsonscan.Scanner[key]) {
	if s.Level() == len(a.found.objects) {
		a.closeObject(s)
	}
}

// closeObject ends the innermost object that the finder has.
func (a *answer) closeObject(s *jsonscan.Scanner[key]) {
	if a.subject != nil {
		a.subject.see(&a.found)
	}
	if o := &a.found.objects[len(a.found.objects)-1]; o.isImageTool && o.model != (span{}) {
		a.imageModel = a.found.label(o.model)
	}
	a.found.closeObject(s)
}

// OnText records a piece of a string.
func (a *answer) OnText(s *jsonscan.Scanner[key], letters []byte) {
	switch leaf := s.LeafKey(); {
	case len(letters) == 0:
	case a.label != noKey:
		room := maxLabel - (len(a.found.labels) - a.labelStart)
		a.found.labels = append(a.found.labels, letters[:min(len(letters), room)]...)
	case a.isNewOutput(s):
		a.addOutput(letters)
	case leaf == errorKey:
		a.isError = a.isError || !isInForeign(s)
	case a.guesses && s.Level() > 0 && leaf != traceKey && !isInError(s):
		a.word.add(leaf, letters, a.charsPerToken)
	}
}

// OnStringEnd records that a string ends which is not a key.
func (a *answer) OnStringEnd(s *jsonscan.Scanner[key]) {
	if a.label == noKey {
		if a.guesses {
			a.endWord()
		}
		return
	}
	f := &a.found
	o, text, whole := &f.objects[s.Level()-1], f.labels[a.labelStart:], span{int32(a.labelStart), int32(len(f.labels))}
	var keep *span
	switch label := a.label; {
	case len(text) == 0:
	case label == idKey:
		keep = &o.id
	case label == otherIDKey && a.subject != nil:
		if keep = &o.otherID; !a.subject.isInPath(f.labels[keep.begin:keep.end]) && a.subject.isInPath(text) {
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

// onLabel reads text, a label of the object o that is not kept.
func (a *answer) onLabel(s *jsonscan.Scanner[key], o *openObject, text []byte) {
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
		o.modality = longKey
	case label == finishKey:
		a.isFinish, a.isError = true, a.isError || namesError(text)
	case label == statusKey:
		o.progress = progressOf(text)
		a.isError = a.isError || s.Level() <= 2 && o.progress == failed
	case label == typeKey && s.Level() == 1:
		a.isError = a.isError || namesError(text)
		a.isStart, a.isSum = bytes.HasSuffix(text, []byte("start")), bytes.HasSuffix(text, []byte("usage"))
	case label == typeKey && string(text) == "web_search_call":
		a.searches++
	case label == typeKey && string(text) == "image_generation_call":
		a.images++
	}
}

// namesError reports whether name, a status or the type of an event, is that of an error.
func namesError(name []byte) bool {
	for _, end := range [...]string{"error", "failed", "failure"} {
		if len(name) >= len(end) && bytes.EqualFold(name[len(name)-len(end):], []byte(end)) {
			return true
		}
	}
	return false
}

// isInForeign reports whether the scanner's current value may have been written by a client or a model.
func isInForeign(s *jsonscan.Scanner[key]) bool {
	for level := 1; level < s.Level(); level++ {
		if k := s.KeyAt(level); k >= argumentsKey && k <= metadataKey {
			return true
		}
	}
	return false
}

// isInEnvelope reports whether the scanner's current value describes the whole response, and not a part such as a tool.
func isInEnvelope(s *jsonscan.Scanner[key]) bool {
	return s.Level() == 1 || s.Level() == 2 && (s.KeyAt(1) == responseKey || s.KeyAt(1) == messageKey)
}

// isInError reports whether the scanner's current value is part of an error.
func isInError(s *jsonscan.Scanner[key]) bool {
	for level := 1; level <= s.Level() && level < jsonscan.KeyDepth; level++ {
		if s.KeyAt(level) == errorKey {
			return true
		}
	}
	return false
}

// feed passes text through s. After text that s does not accept, the rest counts as plain output.
func (a *answer) feed(s *jsonscan.Scanner[key], text []byte) {
	if rest := s.Feed(text, a); len(rest) > 0 {
		a.addOutput(rest)
	}
}

// KeyOf implements jsonscan.Handler.
func (*answer) KeyOf(name []byte) key { return keyOf(name) }

// isNewOutput reports whether the string that s reads is output of the model that was not sent before.
func (a *answer) isNewOutput(s *jsonscan.Scanner[key]) bool {
	leaf := s.LeafKey()
	switch s.Level() {
	case 0:
		return false
	case 1:
		return leaf == deltaKey || leaf == contentKey || leaf == responseKey || leaf == writtenKey || leaf == repeatedKey && !a.events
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

// OnNumber records the number n.
func (a *answer) OnNumber(s *jsonscan.Scanner[key], n int64, hasFraction bool) {
	if hasFraction && (s.LeafKey() == secondsKey || s.LeafKey() == durationKey) {
		n++
	}
	switch {
	case s.Level() == 0 || s.Level() >= jsonscan.KeyDepth:
	case s.Level() == 1 && s.LeafKey() == durationKey:
		a.timeline.seconds = n
	case s.LeafKey() != indexKey:
		a.hasUsage = a.found.addNumber(s, n) || a.hasUsage
	default:
		index := int32(min(n, maxChoices)) + 1
		a.found.objects[s.Level()-1].index = index
		if s.Level() == 2 && s.KeyAt(1) == choicesKey {
			a.choice, a.choiceCount = index, a.choiceCount+1
		}
	}
}
