package main

import (
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// The encoding matches Gubernator's generated code.
func TestGubernatorRequest(t *testing.T) {
	got := hex.EncodeToString(gubernatorRequest("k", limit{name: "scarce", every: 10 * time.Millisecond, burst: 100}))
	if want := "0a12" + "0a06736361726365" + "12016b" + "1801" + "2064" + "28e807"; got != want {
		t.Errorf("request is %s, want %s", got, want)
	}
}

// encodeResponse encodes a GetRateLimitsResp.
func encodeResponse(over, limit uint64, text string) []byte {
	var item []byte
	item = protowire.AppendVarint(protowire.AppendTag(item, 1, protowire.VarintType), over)
	item = protowire.AppendVarint(protowire.AppendTag(item, 2, protowire.VarintType), limit)
	item = protowire.AppendVarint(protowire.AppendTag(item, 3, protowire.VarintType), 7)
	item = protowire.AppendString(protowire.AppendTag(item, 5, protowire.BytesType), text)
	if text == "" {
		item = protowire.AppendBytes(protowire.AppendTag(item, 6, protowire.BytesType), []byte("\x0a\x05owner\x12\x01a"))
	}
	return protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), item)
}

func TestGubernatorResponse(t *testing.T) {
	for _, c := range []struct {
		name string
		resp []byte
		want bool
		err  string
	}{
		{"allowed", encodeResponse(0, 100, ""), true, ""},
		{"denied", encodeResponse(1, 100, ""), false, ""},
		{"failed", encodeResponse(0, 0, "no peer"), false, "no peer"},
		{"empty", nil, false, errGubernator.Error()},
		{"of no limit", encodeResponse(0, 0, ""), false, "no"},
		{"cut off", encodeResponse(0, 100, "")[:5], false, errGubernator.Error()},
	} {
		got, err := parseGubernatorResponse(c.resp)
		if got != c.want || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: %v, %v; want %v, %q", c.name, got, err, c.want, c.err)
		}
	}
}

func FuzzGubernatorResponse(f *testing.F) {
	f.Add(encodeResponse(1, 100, ""))
	f.Add([]byte{0x0a, 0x80})
	f.Fuzz(func(t *testing.T, resp []byte) {
		if allowed, err := parseGubernatorResponse(resp); allowed && err != nil {
			t.Errorf("allowed, although %v", err)
		}
	})
}
