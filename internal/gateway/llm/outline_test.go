package llm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// checkOutline compares the outline of text with what plain passes over all of it find.
func checkOutline(t *testing.T, text []byte) (o outline, isValid bool) {
	t.Helper()
	if o, isValid = readOutline(text); isValid != json.Valid(text) {
		t.Fatalf("valid is %v, unlike json.Valid, for %q", isValid, text)
	}
	if !isValid {
		return o, false
	}
	for at := 0; at < len(text); at++ {
		if text[at] != '"' {
			continue
		}
		plain, skipping := cursor{text: text, at: at}, cursor{text: text, at: at, long: o.long}
		want, got := plain.readString(), skipping.readString()
		if !bytes.Equal(got, want) || o.long.charsOf(got) != charsOf(want) {
			t.Fatalf("read %q with %d characters, want %q with %d", got, o.long.charsOf(got), want, charsOf(want))
		}
		at = plain.at - 1
	}
	for _, pattern := range []string{`"ttl"`, `"input_audio"`, `"audio/`, `"audio"`} {
		if got := o.contains(pattern); got != (outline{short: text}).contains(pattern) {
			t.Fatalf("contains(%s) is %v, unlike for the whole text %q", pattern, got, text)
		}
	}
	return o, true
}

func TestOutlineEqualsPlainPasses(t *testing.T) {
	valid := []string{
		"a", "word ", "é", "日本", "😀", "\x80", "\xe2\x82", "\xff", "\x7f", " ", "!", "#", "[", "]", `\n`, `\"`, `\\`, `\/`, `\u00e9`, `\ud83d\ude00`,
		`\uDC00`, "audio", "audio/", `\"audio/`, `\"ttl`, strings.Repeat("x", minLongString-10),
	}
	random, long, invalid := rand.New(rand.NewPCG(1, 2)), 0, 0
	for range 20_000 {
		var parts [2]string
		for i := range parts {
			for range random.IntN(30) {
				parts[i] += valid[random.IntN(len(valid))]
			}
		}
		text := fmt.Appendf(nil, `{"%s":["%s",1]}`, parts[0], parts[1])
		if random.IntN(2) == 0 {
			text[random.IntN(len(text))] = byte(random.IntN(256))
		}
		o, isValid := checkOutline(t, text)
		long += len(o.long)
		if !isValid {
			invalid++
		}
	}
	if long < 1000 || invalid < 1000 {
		t.Errorf("only %d strings were long, and %d texts invalid", long, invalid)
	}
}

func FuzzOutline(f *testing.F) {
	f.Add([]byte(`{"type":"audio/~","text":"~\"\u00e9é\\"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		checkOutline(t, bytes.ReplaceAll(text, []byte("~"), bytes.Repeat([]byte("x"), minLongString-3)))
	})
}

func TestPromptTextIsNotMistakenForFields(t *testing.T) {
	for text, want := range map[string]bool{`["audio/wav"]`: true, `["type=\"audio/wav\""]`: false, `["\\","audio/"]`: true} {
		if o, _ := readOutline([]byte(text)); o.contains(`"audio/`) != want {
			t.Errorf("%s: want %v", text, want)
		}
	}
}
