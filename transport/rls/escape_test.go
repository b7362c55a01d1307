package rls

import (
	"testing"
	"unicode/utf8"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Escaping makes a request with any bytes as a value readable, and changes nothing in a request that was readable.
func FuzzEscapeFields(f *testing.F) {
	f.Add([]byte("a\xff"))
	f.Add([]byte("\x0a\x01d\x12\x08\x0a\x06\x0a\x01k\x12\x01v\x18\x02"))
	field := func(number protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var plain, escaped ratelimitpb.RateLimitRequest
		of := plain.ProtoReflect().Descriptor()
		err := proto.Unmarshal(escapeFields(b, of), &escaped)
		if proto.Unmarshal(b, &plain) == nil && (err != nil || !proto.Equal(&plain, &escaped)) {
			t.Errorf("%v becomes %v, %v", &plain, &escaped, err)
		}
		if err := proto.Unmarshal(escapeFields(field(2, field(1, field(2, b))), of), &escaped); err != nil {
			t.Fatalf("the value %q: %v", b, err)
		}
		if got := escaped.GetDescriptors()[0].GetEntries()[0].GetValue(); (got == string(b)) != utf8.Valid(b) {
			t.Errorf("the value %q becomes %q", b, got)
		}
	})
}
