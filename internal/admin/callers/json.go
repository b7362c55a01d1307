package callers

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
)

// A jsonAmount encodes money as a string of dollars, because many JSON parsers round large numbers.
type jsonAmount struct {
	n    *int64 // UnmarshalJSON allocates it if it is nil
	unit string // for MarshalJSON
}

func (f jsonAmount) value() int64 {
	if f.n == nil {
		return 0
	}
	return *f.n
}

// MarshalJSON implements json.Marshaler.
func (f jsonAmount) MarshalJSON() ([]byte, error) {
	if f.unit == policy.USD.String() {
		return []byte(`"` + money.Format(f.value()) + `"`), nil
	}
	return strconv.AppendInt(nil, f.value(), 10), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (f *jsonAmount) UnmarshalJSON(text []byte) (err error) {
	if f.n == nil {
		f.n = new(int64)
	}
	if !bytes.HasPrefix(text, []byte(`"`)) {
		return json.Unmarshal(text, f.n)
	}
	dollars, err := strconv.Unquote(string(text))
	if err != nil {
		return fmt.Errorf("read a dollar amount: %w", err)
	}
	dollars, isNegative := strings.CutPrefix(dollars, "-")
	*f.n, err = money.Parse(dollars)
	if isNegative {
		*f.n = -*f.n
	}
	return err
}

// usageFields is LimitUsage without its methods.
type usageFields LimitUsage

type usageJSON struct {
	usageFields
	Size     jsonAmount `json:"size"`
	Spent    jsonAmount `json:"spent"`
	Reserved jsonAmount `json:"reserved"`
	Left     jsonAmount `json:"left"`
}

func (u *LimitUsage) jsonForm() *usageJSON {
	return &usageJSON{
		usageFields(*u),
		jsonAmount{&u.Size, u.Unit},
		jsonAmount{&u.Spent, u.Unit},
		jsonAmount{&u.Reserved, u.Unit},
		jsonAmount{&u.Left, u.Unit},
	}
}

// usage is the inverse of LimitUsage.jsonForm. It returns the zero value for nil.
func (j *usageJSON) usage() (u LimitUsage) {
	if j != nil {
		u = LimitUsage(j.usageFields)
		u.Size, u.Spent, u.Reserved, u.Left = j.Size.value(), j.Spent.value(), j.Reserved.value(), j.Left.value()
	}
	return u
}

// MarshalJSON implements json.Marshaler.
func (u LimitUsage) MarshalJSON() ([]byte, error) { return json.Marshal(u.jsonForm()) }

// UnmarshalJSON implements json.Unmarshaler.
func (u *LimitUsage) UnmarshalJSON(text []byte) error {
	j := u.jsonForm()
	err := json.Unmarshal(text, j)
	*u = j.usage()
	return err
}

// A reportJSON encodes a Report. Its rows have no JSON methods, which would make package json rescan them.
type reportJSON struct {
	*Report
	Rows []*usageJSON `json:"rows"`
}

// WriteJSON writes r as one line of JSON. For a long listing it is faster than json.Marshal.
func (r *Report) WriteJSON(w io.Writer) error { return r.writeJSON(w, slices.Values(r.Rows)) }

// ParseReport decodes the JSON of a Report. For a long listing it is faster than json.Unmarshal.
func ParseReport(text []byte) (r Report, _ error) {
	j := reportJSON{Report: &r}
	if err := json.Unmarshal(text, &j); err != nil {
		return Report{}, err
	}
	r.Rows = make([]LimitUsage, len(j.Rows))
	for i, row := range j.Rows {
		r.Rows[i] = row.usage()
	}
	return r, nil
}

// jsonForm returns a proxy for encoding and decoding r.
func (r *Refusal) jsonForm() any {
	type fields Refusal // without the methods
	return &struct {
		*fields
		Needed jsonAmount `json:"needed"`
		Left   jsonAmount `json:"left"`
	}{(*fields)(r), jsonAmount{&r.Needed, r.Unit}, jsonAmount{&r.Left, r.Unit}}
}

// MarshalJSON implements json.Marshaler.
func (r Refusal) MarshalJSON() ([]byte, error) { return json.Marshal(r.jsonForm()) }

// UnmarshalJSON implements json.Unmarshaler.
func (r *Refusal) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, r.jsonForm()) }
