package oracle

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// A Call is one line of a history: a request and its result. A multi-limit request is one Call per
// limit, with the same times.
type Call struct {
	Key   string // the limited key
	Limit string // in the format of bucket.ParseLimit
	Cost  int64  // tokens

	Began    Moment // before the request was sent
	Ended    Moment // after the response and any queueing delay; not before Began
	Released Moment // for a slot: before the release request was sent
	Freed    Moment // for a slot: after its response

	Outcome Outcome

	// ID, if not empty, identifies repeated requests for a key: only the first admitted one of them is charged.
	ID string

	// Exempt marks a call that the limit did not decide, as during a store outage. It is not
	// verified, and may have been charged.
	Exempt bool
}

// An Outcome is the result of a Call.
type Outcome uint8

// The outcomes.
const (
	Denied Outcome = iota
	Admitted
	Unanswered // no response, so the outcome is unknown
)

// json returns o as the JSON value of the field admitted.
func (o Outcome) json() json.RawMessage {
	switch o {
	case Admitted:
		return json.RawMessage("true")
	case Denied:
		return json.RawMessage("false")
	default:
		return json.RawMessage("null")
	}
}

// line is the JSON representation of a Call.
type line struct {
	Key      string          `json:"key"`
	Limit    string          `json:"limit"`
	Cost     json.RawMessage `json:"cost,omitempty"`
	Began    json.RawMessage `json:"began,omitempty"`
	Ended    json.RawMessage `json:"ended,omitempty"`
	Admitted json.RawMessage `json:"admitted"`
	ID       string          `json:"id,omitempty"`
	Exempt   bool            `json:"exempt,omitempty"`
	Released json.RawMessage `json:"released,omitempty"`
	Freed    json.RawMessage `json:"freed,omitempty"`
}

// AppendLine appends c to b as a line of a history.
func (c *Call) AppendLine(b []byte) ([]byte, error) {
	l := line{Key: c.Key, Limit: c.Limit, Cost: strconv.AppendInt(nil, c.Cost, 10), ID: c.ID, Exempt: c.Exempt, Admitted: c.Outcome.json()}
	l.Began, _ = c.Began.MarshalJSON() // never fails
	if c.Outcome != Unanswered {
		l.Ended, _ = c.Ended.MarshalJSON()
	}
	if c.Released != (Moment{}) {
		l.Released, _ = c.Released.MarshalJSON()
	}
	if c.Freed != (Moment{}) {
		l.Freed, _ = c.Freed.MarshalJSON()
	}
	text, err := json.Marshal(l)
	if err != nil {
		return b, err
	}
	return append(append(b, text...), '\n'), nil
}

// example is the line that error messages show.
const example = `{"key":"user:42","limit":"100/s","cost":1,"began":12.5,"ended":12.503,"admitted":true}`

func parseCall(text []byte) (*Call, error) {
	var l line
	if err := json.Unmarshal(text, &l); err != nil {
		return nil, jsonError(err)
	}
	switch {
	case l.Key == "":
		return nil, missing("key", "who is limited")
	case l.Limit == "":
		return nil, missing("limit", `such as "100/s burst 200"`)
	case len(l.Began) == 0:
		return nil, missing("began", "when the request was sent")
	}
	cost, ok := parseCost(string(l.Cost))
	if !ok || cost < 0 || cost > bucket.MaxQuota {
		return nil, fmt.Errorf("cost is %s, expected a whole number from 0 to %d", truncate(l.Cost), int64(bucket.MaxQuota))
	}
	c := &Call{Key: l.Key, Limit: l.Limit, Cost: cost, ID: l.ID, Exempt: l.Exempt}
	switch string(l.Admitted) {
	case "true":
		c.Outcome = Admitted
	case "false":
		c.Outcome = Denied
	case "null":
		c.Outcome = Unanswered
	case "":
		return nil, missing("admitted", "true, false, or null for a call without a response")
	default:
		return nil, fmt.Errorf("admitted is %s, expected true, false, or null for a call without a response", truncate(l.Admitted))
	}
	return c, c.parseTimes(&l)
}

// parseCost accepts whole JSON numbers, such as 1, 1.0 or 1e3. The default is 1.
func parseCost(text string) (int64, bool) {
	if text == "" || text == "null" {
		return 1, true
	}
	if cost, err := strconv.ParseInt(text, 10, 64); err == nil {
		return cost, true
	}
	cost, ok := parseExact(text)
	if !ok || !cost.IsInt() || !cost.Num().IsInt64() {
		return 0, false
	}
	return cost.Num().Int64(), true
}

func (c *Call) parseTimes(l *line) error {
	for _, f := range []struct {
		name string
		raw  json.RawMessage
		up   bool
		to   *Moment
	}{
		{"began", l.Began, false, &c.Began},
		{"ended", l.Ended, true, &c.Ended},
		{"released", l.Released, false, &c.Released},
		{"freed", l.Freed, true, &c.Freed},
	} {
		if len(f.raw) == 0 || string(f.raw) == "null" && f.name != "began" {
			continue
		}
		m, err := parseMoment(f.raw, f.up)
		if err != nil {
			return fmt.Errorf("%s %s: %w", f.name, truncate(f.raw), err)
		}
		*f.to = m
	}
	switch {
	case c.Outcome == Unanswered:
		return nil
	case c.Ended == (Moment{}) && len(l.Ended) == 0:
		return missing("ended", "when the response arrived")
	case c.Ended.Unix < c.Began.Unix:
		return fmt.Errorf("ended %v is before began %v: use the same clock for both", c.Ended, c.Began)
	}
	return nil
}

func missing(field, what string) error {
	return fmt.Errorf("%s is missing: %s; example line: %s", field, what, example)
}

// jsonError translates an error of the JSON decoder into one that names the right value.
func jsonError(err error) error {
	var kind *json.UnmarshalTypeError
	if errors.As(err, &kind) && kind.Field != "" {
		want := "a string"
		if kind.Field == "exempt" {
			want = "true or false"
		}
		return fmt.Errorf("%s is a JSON %s, expected %s", kind.Field, kind.Value, want)
	}
	return fmt.Errorf("is not a JSON object, expected one per line, such as %s: %s", example, strings.TrimPrefix(err.Error(), "json: "))
}

func truncate(text []byte) string {
	if len(text) > 60 {
		return strings.ToValidUTF8(string(text[:60]), "") + "..."
	}
	return string(text)
}

// maxLine is the largest length of a line, in bytes.
const maxLine = 1 << 20

// ReadHistory streams a history in JSON Lines, and calls add with each call and its 1-based line
// number until add fails. It accepts gzip, a byte-order mark, blank lines, CRLF and unknown fields.
// Errors name the line.
func ReadHistory(r io.Reader, add func(line int, c *Call) error) error {
	in, err := unpack(r)
	if err != nil {
		return err
	}
	for number := 1; ; number++ {
		text, err := in.ReadSlice('\n')
		ended := errors.Is(err, io.EOF)
		if errors.Is(err, bufio.ErrBufferFull) {
			err = fmt.Errorf("is longer than %d bytes, expected one call per line", maxLine)
		}
		if err == nil || ended {
			err = addLine(text, number, add)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", number, err)
		}
		if ended {
			return nil
		}
	}
}

func addLine(text []byte, number int, add func(line int, c *Call) error) error {
	if text = bytes.TrimSpace(text); len(text) == 0 {
		return nil
	}
	c, err := parseCall(text)
	if err != nil {
		return err
	}
	return add(number, c)
}

// unpack returns a reader of the uncompressed text without a byte-order mark. Its buffer has room for one line.
func unpack(r io.Reader) (*bufio.Reader, error) {
	in := bufio.NewReaderSize(r, maxLine)
	if magic, _ := in.Peek(2); bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		unzipped, err := gzip.NewReader(in)
		if err != nil {
			return nil, fmt.Errorf("decompress gzip: %w", err)
		}
		in = bufio.NewReaderSize(unzipped, maxLine)
	}
	if mark, _ := in.Peek(3); string(mark) == "\ufeff" {
		_, _ = in.Discard(len(mark)) // cannot fail after Peek
	}
	return in, nil
}
