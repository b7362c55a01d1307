// Package fieldtest checks that a codec encodes every field of a message. It is only for tests.
package fieldtest

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// A Codec describes how a message of type T reaches another node.
type Codec[T any] struct {
	// Samples returns new, valid messages, one of each kind. Nil means only the zero message.
	Samples func() []T

	// RoundTrip returns what the receiver gets. It must not change the message.
	RoundTrip func(*T) (T, error)

	// Local has the reason for each field that is not sent, by its path, such as "Checks.Request.Key".
	// An entry covers the fields below it.
	Local map[string]string
}

// Check fails t for each field of T, nested or unexported, that is neither encoded nor local. A
// field is encoded if changing it alone, in some sample, makes the same change at the receiver.
// So a new field usually needs no new sample.
func (c Codec[T]) Check(t testing.TB) {
	t.Helper()
	for _, problem := range c.problems() {
		t.Errorf("%v: %s", reflect.TypeFor[T](), problem)
	}
}

func (c Codec[T]) problems() (all []string) {
	if c.Samples == nil {
		c.Samples = func() []T { return make([]T, 1) }
	}
	unused := maps.Clone(c.Local)
	var visit func(typ reflect.Type, path []string)
	visit = func(typ reflect.Type, path []string) {
		name := strings.Join(path, ".")
		switch kind := typ.Kind(); {
		case c.Local[name] != "":
			delete(unused, name)
		case kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Array || kind == reflect.Map:
			visit(typ.Elem(), path)
		case kind == reflect.Struct && typ != reflect.TypeFor[time.Time]() && typ != reflect.TypeFor[netip.Addr]():
			for field := range typ.Fields() {
				visit(field.Type, append(slices.Clip(path), field.Name))
			}
		case !c.isEncoded(path):
			all = append(all, name+" is not encoded: encode it, or list it as local with a reason")
		}
	}
	visit(reflect.TypeFor[T](), nil)
	for _, name := range slices.Sorted(maps.Keys(unused)) {
		all = append(all, name+" is listed as local, but does not exist or has no reason")
	}
	return all
}

func (c Codec[T]) isEncoded(path []string) bool {
	read := func(m *T) (text string) {
		withField(reflect.ValueOf(m), path, func(v reflect.Value) { text = fmt.Sprintf("%#v", v) })
		return text
	}
	arrives := func(m *T) bool {
		got, err := c.RoundTrip(m)
		return err == nil && read(&got) == read(m)
	}
	return slices.ContainsFunc(c.Samples(), func(m T) bool {
		before := read(&m)
		if !arrives(&m) {
			return false
		}
		withField(reflect.ValueOf(&m), path, change)
		return read(&m) != before && arrives(&m)
	})
}

// withField calls do with the field at path. It follows the first element of a slice or array, and
// the zero key of a map, and creates what is missing.
func withField(v reflect.Value, path []string, do func(reflect.Value)) {
	switch kind := v.Kind(); {
	case kind == reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		withField(v.Elem(), path, do)
	case kind == reflect.Slice || kind == reflect.Array:
		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		withField(v.Index(0), path, do)
	case kind == reflect.Map:
		key, element := reflect.Zero(v.Type().Key()), reflect.New(v.Type().Elem()).Elem()
		if old := v.MapIndex(key); old.IsValid() {
			element.Set(old)
		} else {
			v.Set(reflect.MakeMap(v.Type()))
		}
		withField(element, path, do)
		v.SetMapIndex(key, element)
	case len(path) > 0:
		field := v.FieldByName(path[0])
		withField(reflect.NewAt(field.Type(), field.Addr().UnsafePointer()), path[1:], do) // settable even if unexported
	default:
		do(v)
	}
}

// change changes v slightly, so that its message is likely to stay valid. It leaves channels,
// functions and interfaces unchanged, so they count as not encoded.
func change(v reflect.Value) {
	switch {
	case v.CanInt():
		v.SetInt(v.Int() + 1)
	case v.CanUint():
		v.SetUint(v.Uint() + 1)
	case v.CanFloat():
		v.SetFloat(v.Float() + 0.25)
	case v.Kind() == reflect.Bool:
		v.SetBool(!v.Bool())
	case v.Kind() == reflect.String:
		v.SetString(v.String() + "0")
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1, 0).UTC()))
	case v.Type() == reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.IPv6Loopback()))
	}
}
