package callers

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/policy"
)

// A figure is a number of an answer in JSON. Money is a string of dollars, because many readers of JSON round large numbers.
type figure struct {
	n    *int64
	unit string // for MarshalJSON
}

// MarshalJSON implements json.Marshaler.
func (f figure) MarshalJSON() ([]byte, error) {
	if f.unit == policy.USD.String() {
		return json.Marshal(money.Format(*f.n))
	}
	return strconv.AppendInt(nil, *f.n, 10), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (f *figure) UnmarshalJSON(text []byte) (err error) {
	var dollars string
	if json.Unmarshal(text, &dollars) != nil {
		return json.Unmarshal(text, f.n)
	}
	dollars, isDebt := strings.CutPrefix(dollars, "-")
	if *f.n, err = money.Parse(dollars); isDebt {
		*f.n = -*f.n
	}
	return err
}

// jsonForm returns a value whose JSON is that of u. Decoding into it sets u.
func (u *LimitUsage) jsonForm() any {
	type fields LimitUsage // without the methods
	return &struct {
		*fields
		Size     figure `json:"size"`
		Spent    figure `json:"spent"`
		Reserved figure `json:"reserved"`
		Left     figure `json:"left"`
	}{(*fields)(u), figure{&u.Size, u.Unit}, figure{&u.Spent, u.Unit}, figure{&u.Reserved, u.Unit}, figure{&u.Left, u.Unit}}
}

// MarshalJSON implements json.Marshaler.
func (u LimitUsage) MarshalJSON() ([]byte, error) { return json.Marshal(u.jsonForm()) }

// UnmarshalJSON implements json.Unmarshaler.
func (u *LimitUsage) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, u.jsonForm()) }

// jsonForm returns a value whose JSON is that of r. Decoding into it sets r.
func (r *Refusal) jsonForm() any {
	type fields Refusal // without the methods
	return &struct {
		*fields
		Needed figure `json:"needed"`
		Left   figure `json:"left"`
	}{(*fields)(r), figure{&r.Needed, r.Unit}, figure{&r.Left, r.Unit}}
}

// MarshalJSON implements json.Marshaler.
func (r Refusal) MarshalJSON() ([]byte, error) { return json.Marshal(r.jsonForm()) }

// UnmarshalJSON implements json.Unmarshaler.
func (r *Refusal) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, r.jsonForm()) }
