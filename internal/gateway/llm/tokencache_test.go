package llm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestTokenCacheChangesNoEstimate(t *testing.T) {
	testtier.Slow(t)
	var cache TokenCache
	messages := `{"role":"user","content":"Hi"}`
	for turn := range 12 { // the last turns exceed maxTokenized
		messages += fmt.Sprintf(`,{"role":"user","content":"%d%s"}`, turn, strings.Repeat(" ", turn)+strings.Repeat(`größer\n`, turn*600))
		body := []byte(`{"model":"m","messages":[` + messages + `]}`)
		for _, tokenizer := range []Tokenizer{O200k, CL100k} {
			if turn%4 != 3 {
				continue
			}
			want, _, _ := ReadCall(OpenAI, chatPath, body, Options{Tokenizer: tokenizer})
			got, _, err := ReadCall(OpenAI, chatPath, body, Options{Tokenizer: tokenizer, TokenCache: &cache, Caller: "ann"})
			if err != nil || got != want {
				t.Errorf("turn %d with %v: got %+v, %v, want %+v", turn, tokenizer, got, err, want)
			}
		}
	}
}

func TestTokenCacheIsPerCaller(t *testing.T) {
	var cache TokenCache
	for i, c := range []struct {
		caller    string
		wantsWork bool
	}{{"ann", true}, {"ann", false}, {"bob", true}, {"bob", false}, {"", true}, {"", true}} {
		didWork := false
		tokens, _ := cache.counterFor(c.caller, O200k).count([]byte("text"), func() (int64, bool) { didWork = true; return 7, true })
		if tokens != 7 || didWork != c.wantsWork {
			t.Errorf("call %d, by %q: %d tokens, and tokenized is %v", i, c.caller, tokens, didWork)
		}
	}
}
