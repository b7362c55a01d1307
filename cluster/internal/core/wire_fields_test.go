package core

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/ring"
)

// localFields are the fields that peers do not get, with the reasons.
var localFields = map[string]string{
	"Message.SavesVoters": "only in state files",
	"Parcel.captured":     "arrives in Parcel.Reserved",
	"Change.IDs":          "arrive in Parcel.IDs",
	"Change.Reserved":     "arrive in Parcel.Reserved",
	"Change.Version":      "only for the sender's store",
	"Decision.Reserved":   "denials are not remembered",
	"Decision.Undecided":  "denials are not remembered",
	"Decision.Shed":       "denials are not remembered",
	"Decision.TooLate":    "denials are not remembered",
	"Decision.Banned":     "denials are not remembered",
	"Decision.BanBegan":   "denials are not remembered",
}

// eachField visits the scalar fields in v that are not local. A list gets one entry if it has none.
func eachField(v reflect.Value, path string, visit func(path string, v reflect.Value)) {
	switch v.Kind() {
	case reflect.Struct:
		for f, value := range v.Fields() {
			if localFields[v.Type().Name()+"."+f.Name] == "" && f.Name != "_" {
				eachField(value, path+"."+f.Name, visit)
			}
		}
	case reflect.Pointer:
		if v.IsNil() {
			visit(path, v)
			return
		}
		eachField(v.Elem(), path, visit)
	case reflect.Slice:
		if v.Len() == 0 && v.CanSet() {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		if v.Len() == 0 {
			visit(path, v)
			return
		}
		eachField(v.Index(0), path, visit)
	default:
		visit(path, v)
	}
}

// fill gives each field a nonzero value that depends on its name. Unexported ones must have one already.
func fill[T any](t testing.TB, of *T) *T {
	eachField(reflect.ValueOf(of).Elem(), reflect.TypeFor[T]().Name(), func(path string, v reflect.Value) {
		n := 1 + ring.Hash(path)%1000
		switch {
		case !v.IsZero():
		case !v.CanSet():
			t.Errorf("%s has no value in this test: set it, or list it in localFields", path)
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.Kind() == reflect.String:
			v.SetString(fmt.Sprint("text", n))
		case v.Kind() == reflect.Uint8: // an enumeration
			v.SetUint(2)
		case v.Kind() == reflect.Int64: // durations have whole milliseconds
			v.SetInt(int64(n) * 1e6)
		case v.CanInt():
			v.SetInt(int64(n))
		default:
			v.SetUint(n)
		}
	})
	return of
}

func fullMessage(t testing.TB) *Message {
	pl := Parcel{Partition: 7, Changes: []store.Change{{Partition: 7}}, attempt: 3, fillSeq: 4, baseSeq: 6}
	pl.description, pl.ancestors = fill(t, new(description)), []version{versionAt(8, 9)}
	return fill(t, &Message{mergeState: merged, isEvacuation: true, resigns: true, Parts: []Parcel{pl}})
}

func fullReply(t testing.TB) *Reply {
	places := func(p ring.Partition) []PartitionInfo { return []PartitionInfo{*fill(t, &PartitionInfo{Partition: p})} }
	return fill(t, &Reply{
		defersFailover: true, reports: []replicaReport{{1, versionAt(2, 3), versionAt(4, 5), true, 6, 7, 8}},
		awaited: []ring.Partition{9}, unconfirmed: []ring.Partition{10}, wantedOffers: []ring.Partition{11},
		raisedTerms: places(12), DeposedBy: places(13), redirects: places(14),
	})
}

func expectDecoded[T any](t *testing.T, read func([]byte) (*T, error), wire []byte, want *T) {
	t.Helper()
	got, err := read(wire)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(want, got) {
		t.Fatalf("decoded (-want +got):\n%s", cmp.Diff(want, got, sameMessage))
	}
}

func TestEveryCoreFieldIsEncoded(t *testing.T) {
	m, r := fullMessage(t), fullReply(t)
	expectDecoded(t, readMessage, m.Append(nil), m)
	expectDecoded(t, ReadReply, r.Append(nil), r)

	want, pl := fullMessage(t), &m.Parts[0]
	pl.Changes[0].IDs, pl.Changes[0].Reserved, pl.IDs, pl.Reserved = pl.IDs, pl.Reserved, nil, nil
	expectDecoded(t, readMessage, m.Append(nil), want)
}

// A field keeps its number. The number of a removed field goes into TestRetiredFieldsAreSkipped.
func TestFieldNumbersStay(t *testing.T) {
	const golden = "testdata/field-numbers.txt"
	var got strings.Builder
	m, r := fullMessage(t), fullReply(t)
	list := func(of any, name string, encode func([]byte) []byte) {
		before := parseFields(encode(nil))
		eachField(reflect.ValueOf(of).Elem(), name, func(path string, v reflect.Value) {
			if !v.CanSet() {
				return
			}
			was := reflect.ValueOf(v.Interface())
			v.SetZero()
			after := parseFields(encode(nil))
			v.Set(was)
			for i, f := range before {
				if i == len(after) || f.text != after[i].text {
					before[i].names += " " + path
					break
				}
			}
		})
		for _, f := range before {
			fmt.Fprintf(&got, "%s%s%s\n", name, f.text, f.names)
		}
	}
	list(m, "Message", m.Append)
	list(r, "Reply", r.Append)
	if *update {
		if err := os.WriteFile(golden, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if diff := cmp.Diff(string(want), got.String()); err != nil || diff != "" {
		t.Errorf("%s differs (error: %v); after adding a field, run with -update:\n%s", golden, err, diff)
	}
}

// d8c31b6a sends the parcel fields that this release has retired, so their numbers must stay unknown.
func TestRetiredFieldsAreSkipped(t *testing.T) {
	for _, f := range []field{11, 15, 17, 18, 19, 20, 22, 23, 24, 25} {
		for _, value := range [][]byte{tagged(f, wireFlag), tagged(f, wireVarint, 1)} {
			wire := slices.Concat([]byte{taggedMarker}, tagged(10, wireRecords, 1), value, tagged(28, wireVarint, 4), []byte{0, 0})
			expectDecoded(t, readMessage, wire, &Message{Parts: []Parcel{{fillSeq: 4}}})
		}
	}
}

// A parsedField is a value, or the end of a record.
type parsedField struct {
	text  string // the numbers that lead to it, and its bytes
	names string
	endAt int // the offset of a record's end, or 0
}

func parseFields(wire []byte) (all []parsedField) {
	r := reader{all: string(wire), at: 1}
	var record func(path string)
	record = func(path string) {
		for tag := r.uint(); tag != 0; tag = r.uint() {
			path, start := fmt.Sprint(path, ".", tag>>wireTypeBits), r.at
			if wireType(tag%(1<<wireTypeBits)) != wireRecords {
				r.skipValue(tag, 0)
				all = append(all, parsedField{text: fmt.Sprintf("%s [%x]", path, wire[start:r.at])})
				continue
			}
			for range r.uint() {
				record(path)
			}
		}
		all = append(all, parsedField{text: path + " ends", endAt: r.at - 1})
	}
	record("")
	return all
}

// In every record, a field of a later release is skipped if it is ignorable, and an error if it is required.
func TestUnknownFields(t *testing.T) {
	testUnknownFields(t, readMessage, fullMessage(t).Append(nil), fullMessage(t))
	testUnknownFields(t, ReadReply, fullReply(t).Append(nil), fullReply(t))
}

func tagged(f field, t wireType, value ...byte) []byte {
	return append(binary.AppendUvarint(nil, uint64(f)<<wireTypeBits|uint64(t)), value...)
}

func testUnknownFields[T any](t *testing.T, read func([]byte) (*T, error), wire []byte, want *T) {
	values := map[wireType][]byte{
		wireFlag: nil, wireVarint: {0x80, 1}, wireBytes: {2, 0, 0},
		wireRecords: slices.Concat([]byte{2, 0}, tagged(firstRequired, wireBytes, 1, 0), []byte{0}),
	}
	for _, end := range slices.DeleteFunc(parseFields(wire), func(f parsedField) bool { return f.endAt == 0 }) {
		for typ, value := range values {
			with := func(f field) []byte {
				return slices.Concat(wire[:end.endAt], tagged(f, typ, value...), wire[end.endAt:])
			}
			expectDecoded(t, read, with(firstRequired-1), want)
			if _, err := read(with(firstRequired + 999)); !errors.Is(err, ErrMessage) || !strings.Contains(err.Error(), "required field 1999") {
				t.Errorf("with a required field where %s, the error is %v", end.text, err)
			}
		}
	}
}

func TestUnknownFieldBeforeKnownOne(t *testing.T) {
	c, isSet := newDecoding(slices.Concat(tagged(40, wireVarint, 7), tagged(firstRequired, wireFlag), []byte{0})), false
	flagField(&c, firstRequired, &isSet)
	c.end()
	if err := c.r.finish(); err != nil || !isSet {
		t.Errorf("the known field is %v, with error %v", isSet, err)
	}
}

func TestReadRejectsInvalidFields(t *testing.T) {
	whole := fullMessage(t).Append(nil)[1:]
	invalid := map[string][]byte{
		"an unknown kind":    tagged(1, wireVarint, byte(kinds), 0),
		"a wrong wire type":  tagged(2, wireFlag, 0),
		"a short list":       tagged(6, wireBytes, 1, 5, 0),
		"an undefined limit": tagged(10, wireRecords, slices.Concat([]byte{1}, tagged(4, wireRecords, 1, 0, 0, 0))...),
		"deep nesting":       append(slices.Repeat(tagged(99, wireRecords, 1), maxNesting+1), make([]byte, maxNesting+2)...),
		"too many records":   append(binary.AppendUvarint(tagged(10, wireRecords), maxRecords+1), make([]byte, maxRecords+2)...),
		"extra bytes":        {0, 0},
	}
	for length := range whole {
		invalid[fmt.Sprint("only ", length, " bytes")] = whole[:length]
	}
	for name, b := range invalid {
		if _, err := readMessage(append([]byte{taggedMarker}, b...)); !errors.Is(err, ErrMessage) {
			t.Errorf("with %s, the error is %v, want ErrMessage", name, err)
		}
	}
}
