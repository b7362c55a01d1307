package chaos

import (
	"bufio"
	"io"
	"iter"
	"time"

	"github.com/noriahq/noria/e2e/oracle"
)

// momentAt converts a time since the start of the run to an oracle.Moment.
func (h *History) momentAt(t time.Duration) oracle.Moment { return oracle.At(h.Began.Add(t)) }

// outcomeOf converts o to an oracle.Outcome.
func outcomeOf(o Outcome) oracle.Outcome {
	return [...]oracle.Outcome{Failed: oracle.Unanswered, Allowed: oracle.Admitted, Denied: oracle.Denied}[o]
}

// callOf converts r to an oracle.Call. Its times are relative, as in Record.
func (h *History) callOf(r *Record) oracle.Call {
	l := h.limitOf(int(r.Key))
	return oracle.Call{
		Cost: int64(r.Cost), Outcome: outcomeOf(r.Outcome), Exempt: r.Source == SourceDegraded && l.OnLost == "allow",
		Began: oracle.Moment{Unix: r.Called}, Ended: oracle.Moment{Unix: r.Returned},
	}
}

// callsOf returns an oracle.Call for each try and key of j, together with the key's index in h.Shared. Their times
// are relative, as in Record.
func (h *History) callsOf(j *Joint) iter.Seq2[int, oracle.Call] {
	return func(yield func(int, oracle.Call) bool) {
		for _, t := range j.Tries {
			for _, k := range j.Keys {
				c := oracle.Call{Cost: 1, ID: j.ID, Outcome: outcomeOf(t.Outcome), Began: oracle.Moment{Unix: t.Called}, Ended: oracle.Moment{Unix: t.Returned}}
				if !yield(int(k), c) {
					return
				}
			}
		}
	}
}

// WriteHistory writes all checks of h, one call a line, in the format of oracle.ReadHistory. These calls are all that Judge
// needs to judge the limits, unless a fault allows additional tokens.
func WriteHistory(w io.Writer, h *History) error {
	out := bufio.NewWriter(w)
	var line []byte
	write := func(c oracle.Call, key, limit string) (err error) {
		c.Key, c.Limit = key, limit
		c.Began, c.Ended = h.momentAt(c.Began.Unix), h.momentAt(c.Ended.Unix)
		if line, err = c.AppendLine(line[:0]); err != nil {
			return err
		}
		_, err = out.Write(line)
		return err
	}
	for i := range h.Records {
		r := &h.Records[i]
		if err := write(h.callOf(r), keyName(int(r.Key)), h.limitOf(int(r.Key)).Limit); err != nil {
			return err
		}
	}
	for i := range h.Joints {
		for k, c := range h.callsOf(&h.Joints[i]) {
			if err := write(c, h.Shared[k].Name, h.Shared[k].Limit.Limit); err != nil {
				return err
			}
		}
	}
	return out.Flush()
}
