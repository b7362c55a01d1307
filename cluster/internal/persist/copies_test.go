package persist

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/core"
)

func TestOnlyWholeCopiesAreLoaded(t *testing.T) {
	record := func(boot, number uint64, parcels ...core.Parcel) []byte {
		return (&core.Message{Kind: core.Merge, Boot: boot, Round: number, Parts: parcels}).Append(nil)
	}
	first, second, version := core.Parcel{Chunks: 2}, core.Parcel{Chunk: 1, Chunks: 2}, core.Parcel{}
	messages := map[string][]byte{
		"first": record(1, 1, first), "second": record(1, 1, second), "version": record(1, 1, version),
		"rest": record(1, 1, second, version), "change": record(1, 2, version), "next-run": record(2, 1, version),
	}
	names := map[string]string{}
	for name, encoded := range messages {
		names[string(encoded)] = name
	}
	for journal, want := range map[string]string{
		"first second version change": "first second version change",
		"first rest":                  "first rest",
		"first":                       "",
		"first version":               "version",
		"first second change":         "change",
		"first second next-run":       "next-run",
	} {
		var loaded []string
		var decoder core.Decoder
		a := copyAssembler{load: func(_ time.Time, msg *core.Message) { loaded = append(loaded, names[string(msg.Append(nil))]) }}
		for name := range strings.FieldsSeq(journal) {
			a.add(time.Time{}, must(decoder.ReadMessage(messages[name])), messages[name])
		}
		if got := strings.Join(loaded, " "); got != want {
			t.Errorf("of %q, loaded %q, want %q", journal, got, want)
		}
	}
}
