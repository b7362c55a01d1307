package llm

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func promptOf(t *testing.T, path, body string) int64 {
	t.Helper()
	call, _, err := ReadCall(OpenAI, path, []byte(body), Options{})
	if err != nil {
		t.Fatalf("ReadCall(%s, %.80s): %v", path, body, err)
	}
	return call.Prompt
}

// Encrypted content and files cost at most one file, anywhere in a conversation.
func TestPromptFiles(t *testing.T) {
	raw := make([]byte, 300_000)
	for i := range raw {
		raw[i] = byte(i * i >> 3)
	}
	file := base64.StdEncoding.EncodeToString(raw)
	url := "data:image/png;base64," + file
	inText, err := json.Marshal(`{"image": "` + url + `"}`)
	if err != nil {
		t.Fatal(err)
	}
	cases := []struct{ name, path, body string }{
		{"a picture", responsesPath, `{"input":[{"role":"user","content":[{"type":"input_image","image_url":"` + url + `"}]}]}`},
		{
			"a picture in the output of a tool", responsesPath,
			`{"input":[{"type":"function_call_output","output":[{"type":"input_image","image_url":"` + url + `"}]}]}`,
		},
		{"a picture in the text of a tool", responsesPath, `{"input":[{"type":"function_call_output","output":` + string(inText) + `}]}`},
		{
			"the same with slashes escaped", responsesPath,
			`{"input":[{"type":"function_call_output","output":` + strings.ReplaceAll(string(inText), "/", `\/`) + `}]}`,
		},
		{"a generated picture", responsesPath, `{"input":[{"type":"image_generation_call","status":"completed","result":"` + file + `"}]}`},
		{
			"a picture that code made", responsesPath,
			`{"input":[{"type":"code_interpreter_call","code":"1","outputs":[{"type":"image","url":"` + url + `"}]}]}`,
		},
		{"reasoning of OpenAI", responsesPath, `{"input":[{"type":"reasoning","summary":[],"encrypted_content":"` + file + `"}]}`},
		{"a compaction", responsesPath, `{"input":[{"type":"compaction","encrypted_content":"` + file + `"}]}`},
		{
			"a file", responsesPath,
			`{"input":[{"role":"user","content":[{"type":"input_file","filename":"a.pdf","file_data":"` + url + `"}]}]}`,
		},
		{
			"a sound", chatPath,
			`{"messages":[{"role":"user","content":[{"type":"input_audio","input_audio":{"data":"` + file + `","format":"wav"}}]}]}`,
		},
		{
			"a signature of Gemini", chatPath,
			`{"messages":[{"role":"assistant","tool_calls":[{"extra_content":{"google":{"thought_signature":"` + file + `"}}}]}]}`,
		},
		{
			"reasoning of OpenRouter", chatPath,
			`{"messages":[{"role":"assistant","reasoning_details":[{"type":"reasoning.encrypted","data":"` + file + `"}]}]}`,
		},
		{
			"a signature of Anthropic", messagesPath,
			`{"messages":[{"role":"assistant","content":[{"type":"thinking","thinking":"a","signature":"` + file + `"}]}]}`,
		},
		{
			"reasoning of Anthropic", messagesPath,
			`{"messages":[{"role":"assistant","content":[{"type":"redacted_thinking","data":"` + file + `"}]}]}`,
		},
		{
			"a search result", messagesPath,
			`{"messages":[{"role":"assistant","content":[{"type":"web_search_tool_result","content":[{"type":"web_search_result","title":"a","url":"https://a.example","encrypted_content":"` + file +
				`"}]}]}]}`,
		},
		{
			"a file that a tool writes", messagesPath,
			`{"messages":[{"role":"assistant","content":[{"type":"tool_use","name":"write","input":{"text":"` + file + `"}}]}]}`,
		},
		{
			"a picture for Gemini", "/v1beta/models/m:generateContent",
			`{"contents":[{"parts":[{"inlineData":{"mimeType":"image/png","data":"` + file + `"}}]}]}`,
		},
	}
	for _, c := range cases {
		if got := promptOf(t, c.path, c.body); got > 1100 {
			t.Errorf("%s counts as %d tokens, want at most a few more than for a file", c.name, got)
		}
	}
}

// The URL of a search result counts as text, not as a file.
func TestPromptLinks(t *testing.T) {
	result := `{"type":"web_search_result","title":"a","url":"https://a.example","encrypted_content":"` + strings.Repeat("abcd", 10) + `"}`
	body := `{"messages":[{"role":"assistant","content":[` + strings.Repeat(result+",", 9) + result + `]}]}`
	if got := promptOf(t, messagesPath, body); got < 100 || got > 200 {
		t.Errorf("ten short results count as %d tokens, want about 150", got)
	}
}

// CharsPerToken applies to characters in all scripts, whether JSON has them escaped or not.
func TestPromptCountsCharacters(t *testing.T) {
	for _, text := range []string{
		"abcdefgh", "\u4f60\u597d\u4e16\u754c\u4f60\u597d\u4e16\u754c", "\u043f\u0440\u0438\u0432\u0435\u0442!!",
		`\n\t\"\\\/\b\r\f`, `\u4f60\ud83d\ude00\u0061bcdef`, "\U0001F600bcdefgh",
	} {
		if got := promptOf(t, embeddingsPath, `{"input":"`+text+`"}`); got != 2 {
			t.Errorf("%s counts as %d tokens, want 2", text, got)
		}
	}
}

// findBase64 finds each long enough run of base64 whole, and never cuts an escape.
func TestFindBase64(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		piece := rapid.SampledFrom([]string{"a", "Z9+/", `\/`, `\n`, `\\`, `\u00e9`, `\"`, " ", "\u4e2d", "abcdefghijklmnop"})
		text := strings.Join(rapid.SliceOfN(piece, 0, 60).Draw(t, "text"), "")
		least := rapid.IntRange(1, 30).Draw(t, "least")
		begin, end := findBase64([]byte(text), least)
		if begin == end {
			for word := range strings.FieldsFuncSeq(strings.ReplaceAll(text, `\/`, "/"), func(r rune) bool {
				return r > 'z' || r == ' ' || r == '\\' || r == '"'
			}) {
				if len(word) > 2*least+10 {
					t.Fatalf("findBase64(%s, %d) does not find %s", text, least, word)
				}
			}
			return
		}
		if end-begin <= least || strings.ContainsAny(strings.ReplaceAll(text[begin:end], `\/`, ""), " \\\"\u4e2d") {
			t.Fatalf("findBase64(%s, %d) = %s", text, least, text[begin:end])
		}
		for _, part := range []string{text[:begin], text[end:]} {
			if !json.Valid([]byte(`"` + part + `"`)) {
				t.Fatalf("findBase64(%s, %d) = %s leaves %s", text, least, text[begin:end], part)
			}
		}
	})
}
