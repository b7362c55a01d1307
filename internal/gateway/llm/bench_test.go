package llm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

func BenchmarkReadCall(b *testing.B) {
	for _, size := range []int{1 << 10, 100 << 10} {
		for _, tokenizer := range []Tokenizer{Chars, O200k} {
			b.Run(fmt.Sprintf("prompt=%dKiB/tokenizer=%v", size>>10, tokenizer), func(b *testing.B) {
				body, err := json.Marshal(map[string]any{
					"model": "gpt-4o", "stream": true, "max_tokens": 100,
					"messages": []any{map[string]any{"role": "user", "content": strings.Repeat("Tell me more.\n", size/14)}},
				})
				if err != nil {
					b.Fatal(err)
				}
				o := Options{Tokenizer: tokenizer}
				b.SetBytes(int64(len(body)))
				b.ReportAllocs()
				for b.Loop() {
					if _, _, err := ReadCall(OpenAI, chatPath, body, o); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

// BenchmarkAgentPrompt inspects 1 MB of source code in 300 messages, as a route with a budget does.
func BenchmarkAgentPrompt(b *testing.B) {
	random, messages := rand.New(rand.NewPCG(1, 2)), make([]any, 300)
	for i := range messages {
		var code strings.Builder
		for line := 1; code.Len() < 2800; line++ {
			name := "customerOrderTotal"[:1+random.IntN(18)]
			fmt.Fprintf(&code, "%d\t%sif err := find(%s, %q); err != nil { // — retry\n", line, "\t\t\t"[random.IntN(3):], name, name)
		}
		messages[i] = map[string]string{"role": "tool", "tool_call_id": fmt.Sprint("call_", i), "content": code.String()}
	}
	body, err := json.Marshal(map[string]any{"model": "m", "messages": messages})
	if err != nil {
		b.Fatal(err)
	}
	b.SetBytes(int64(len(body)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := inspectCall(OpenAI, chatPath, body, Options{Strict: true}); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkMeter forwards streams of 200 events, with and without removing the last event.
func BenchmarkMeter(b *testing.B) {
	chunk := strings.SplitAfter(chatBegin, "\n\n")[1]
	text := strings.Repeat(chunk, 200) + chatUsage + chatEnd
	for _, include := range []bool{true, false} {
		b.Run(fmt.Sprintf("remove=%v", !include), func(b *testing.B) {
			c := Call{Endpoint: ChatCompletions, Stream: true, IncludeUsage: include, CharsPerToken: 4}
			h, buffer := eventStream(), make([]byte, 4<<10)
			b.SetBytes(int64(len(text)))
			b.ReportAllocs()
			for b.Loop() {
				m := meterOf(c, h, io.NopCloser(strings.NewReader(text)), func(u Usage) {
					if !u.Exact {
						b.Error("usage was not read")
					}
				})
				for {
					if _, err := m.Read(buffer); err != nil {
						break
					}
				}
			}
		})
	}
}

// BenchmarkJSON compares this package's parsers with encoding/json.
func BenchmarkJSON(b *testing.B) {
	event := []byte(strings.TrimSpace(strings.TrimPrefix(strings.SplitAfter(chatBegin, "\n\n")[1], "data: ")))
	request := []byte(`{"model":"gpt-4o","messages":[{"role":"user","content":"` + strings.Repeat("Tell me more. ", 10<<10/14) + `"}]}`)
	var a response
	var s jsonscan.Scanner[key]
	decode := func(text []byte) func() {
		return func() {
			d := json.NewDecoder(bytes.NewReader(text))
			for {
				if _, err := d.Token(); err != nil {
					return
				}
			}
		}
	}
	for _, c := range []struct {
		name string
		run  func()
	}{
		{"event/scanner", func() { s = jsonscan.Scanner[key]{}; a.feed(&s, event); a.EndEvent(&s) }},
		{"event/encoding", decode(event)},
		{"request/cursor", func() {
			if json.Valid(request) {
				newPrompt(Options{}.withDefaults()).addValue(&cursor{text: request}, "")
			}
		}},
		{"request/encoding", decode(request)},
	} {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				c.run()
			}
		})
	}
}
