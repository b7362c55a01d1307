package llm

// An answer is the state of a meter that reads an upstream's answer.
type answer struct {
	events bool  // the answer is a stream of server-sent events
	prompt int64 // estimate of the input tokens

	in, cached, out int64 // the largest counts that the upstream reported
	final           bool  // the upstream has reported usage for the whole answer, not only for its beginning
	text            int64 // characters of output text
	counted         int64 // characters of output text that the reported output tokens already cover

	event // the current event, or the whole answer if it is not a stream
}

// An event is the state of reading one event.
type event struct {
	begin   int64 // answer.text at the start of the event
	usage   bool  // the event reports usage
	whole   bool  // that usage covers the whole answer so far
	choices bool  // the event has an array called choices
	filled  bool  // that array is not empty

	reported reported // the zero value unless usage is true
}

// hasOnlyUsage reports whether the event has usage and no output.
func (e *event) hasOnlyUsage() bool { return e.usage && e.choices && !e.filled }

// onValue records that a value begins with the byte b.
func (a *answer) onValue(s *scanner, b byte) {
	if s.level == 0 || s.keyAt(1) != choicesKey {
		return
	}
	switch {
	case s.depth == 1 && b == '[':
		a.choices = true
	case s.depth <= 2:
		a.filled = true
	}
}

// onText records a piece of a string.
func (a *answer) onText(s *scanner, letters []byte) {
	if a.isNewOutput(s) {
		a.text += int64(charsBegun(letters))
	}
}

// onInvalid records text that is not JSON.
func (a *answer) onInvalid(text []byte) { a.text += int64(charsBegun(text)) }

// isNewOutput reports whether the string that s reads is output of the model that was not sent before.
func (a *answer) isNewOutput(s *scanner) bool {
	leaf := s.leafKey()
	switch s.level {
	case 0:
		return false
	case 1:
		return leaf == deltaKey || leaf == contentKey || leaf == responseKey || leaf == writtenKey || leaf == repeatedKey && !a.events
	}
	switch s.keyAt(1) {
	case choicesKey, deltaKey, messageKey, outputKey, candidateKey, contentKey:
	default:
		return false
	}
	if leaf >= contentKey && leaf <= repeatedKey {
		return true
	}
	for level := 2; level < min(s.level+1, keyDepth); level++ {
		if s.path[level] == argumentsKey {
			return true
		}
	}
	return false
}

// onNumber records the number n.
func (a *answer) onNumber(s *scanner, n int64) {
	if a.reported.addCount(s, n) {
		a.usage = true
		a.whole = a.whole || s.keyAt(1) != messageKey // Anthropic's first event has usage under message
	}
}

// endEvent adds the usage of the current event to the answer, and starts the next event.
func (a *answer) endEvent() {
	if a.usage {
		u, total := a.reported.toUsage()
		a.raiseCounts(a.addTotal(u, total), a.text == a.begin)
		a.final = a.final || a.whole
		a.reported = reported{}
	}
	a.begin, a.usage, a.whole, a.choices, a.filled = a.text, false, false, false, false
}

// addTotal returns u plus the tokens that appear only in the reported total of input and output.
func (a *answer) addTotal(u Usage, total int64) Usage {
	in, out := max(u.Input, a.in), max(u.Output, a.out)
	rest := total - in - out
	switch {
	case rest <= 0:
	case in > 0:
		u.Output = out + rest // reasoning tokens that the output count omits
	case out > 0 || a.text == 0:
		u.Input = rest
	default:
		u.Input = min(a.prompt, rest)
		u.Output = rest - u.Input
	}
	return u
}

// raiseCounts raises the counts of the answer to those of u. It lowers none, because several providers report zeros until the
// last event. The flag alone is set if no text came with u.
func (a *answer) raiseCounts(u Usage, alone bool) {
	if u.Output > a.out || u.Output > 0 && alone {
		a.counted = a.text // u also counts the text of the event that reports it
	}
	a.in, a.cached, a.out = max(a.in, u.Input), max(a.cached, u.Cached), max(a.out, u.Output)
}

// totalUsage returns the usage of the call c.
func (a *answer) totalUsage(c Call) Usage {
	rest := a.text - a.counted
	u := Usage{Input: c.Prompt, Output: a.out + (rest+c.CharsPerToken-1)/c.CharsPerToken}
	if a.in > 0 {
		u.Input, u.Cached = a.in, min(a.cached, a.in)
	}
	u.Exact = a.in > 0 && a.final && rest == 0
	if !u.Exact && c.Stated {
		u.Output = min(u.Output, max(c.MaxOutput, a.out))
	}
	return u
}

// Unanswered returns the usage to charge for c if its client disconnects before the answer begins. An upstream stops
// generating a stream, so only the prompt counts. It finishes any other answer, so the full estimate counts.
func (c *Call) Unanswered() Usage {
	if c.Stream {
		return Usage{Input: c.Prompt}
	}
	return Usage{Input: c.Prompt, Output: c.MaxOutput}
}
