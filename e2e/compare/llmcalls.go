package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// An llmWorkload is a kind of call, and how much of it a slice sends.
type llmWorkload struct {
	name   string
	path   string // in front of /v1
	events int    // tokens of a streamed response; 0 for a short, unstreamed one
	rounds int
	calls  int // per slice. Streams are concurrent, and other calls sequential

	// prompts returns the messages of n calls.
	prompts func(n int) [][]message

	hasLiteLLM bool
	isPerEvent bool // the table shows CPU time per event
}

const (
	kilobyte      = 1000
	tokenizerPath = "/o200k"
)

func llmWorkloads(code sourceCode) []llmWorkload {
	short := func(n int) [][]message {
		return slices.Repeat([][]message{{{"role": "user", "content": strings.Repeat("How does a token bucket allow bursts? ", 10)}}}, n)
	}
	unrelated := func(size int) func(int) [][]message {
		return func(n int) (all [][]message) {
			for range n {
				all = append(all, code.conversation(size))
			}
			return all
		}
	}
	turns := func(n int) [][]message {
		all := [][]message{code.conversation(190 * kilobyte)}
		for i := range n - 1 {
			all = append(all, slices.Concat(all[i], code.toolUse(2*kilobyte)))
		}
		return all
	}
	return []llmWorkload{
		{name: "short: 400 bytes, not streamed", rounds: 8, calls: 30, prompts: short, hasLiteLLM: true},
		{name: "coding agent: 400 KB, 2,000 events", events: 2000, rounds: 3, calls: 16, prompts: unrelated(400 * kilobyte), hasLiteLLM: true},
		{name: "1 MB prompt", rounds: 10, calls: 10, prompts: unrelated(1000 * kilobyte)},
		{name: "`o200k`, 200 KB, first turn", path: tokenizerPath, rounds: 8, calls: 10, prompts: unrelated(200 * kilobyte)},
		{name: "`o200k`, 200 KB, next turn", path: tokenizerPath, rounds: 10, calls: 10, prompts: turns},
		{name: "long stream", events: 1000, rounds: 6, calls: 16, prompts: short, isPerEvent: true},
	}
}

type message = map[string]any

// body encodes a call. One with several messages declares tools, as an agent does.
func (w llmWorkload) body(messages []message) ([]byte, error) {
	call := map[string]any{"model": "demo", "max_tokens": max(w.events, 20), "stream": w.events > 0, "messages": messages}
	if len(messages) > 1 {
		call["tools"] = agentTools()
	}
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(call)
	return b.Bytes(), err
}

func agentTools() (tools []any) {
	for _, name := range strings.Fields("read_file write_file edit_file list_files search run_command run_tests show_diff") {
		path := map[string]any{"type": "string", "description": "A path relative to the root of the repository."}
		tools = append(tools, map[string]any{"type": "function", "function": map[string]any{
			"name": name, "description": strings.Repeat("Explain why you need this tool before you call it. ", 10),
			"parameters": map[string]any{"type": "object", "properties": map[string]any{"path": path}, "required": []string{"path"}},
		}})
	}
	return tools
}

// sourceCode is real code, with its quotes, tabs and newlines, which JSON must escape.
type sourceCode string

// readSourceCode returns the Go toolchain's net/http package.
func readSourceCode(ctx context.Context) (sourceCode, error) {
	root, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOROOT: %w", err)
	}
	pattern := filepath.Join(strings.TrimSpace(string(root)), "src", "net", "http", "*.go")
	paths, _ := filepath.Glob(pattern) // an invalid pattern matches nothing
	if len(paths) == 0 {
		return "", fmt.Errorf("no source code for prompts in %s", pattern)
	}
	var all []byte
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return "", err
		}
		all = append(all, text...)
	}
	return sourceCode(all), nil
}

// conversation returns new messages whose JSON has about size bytes.
func (s sourceCode) conversation(size int) []message {
	messages := []message{
		{"role": "system", "content": "You are a coding agent. Read the code before you change it."},
		{"role": "user", "content": "Find out why idle connections leak, and fix it."},
	}
	const perFile = 5 * kilobyte
	for range size / perFile {
		messages = append(messages, s.toolUse(perFile)...)
	}
	return messages
}

// toolUse returns a tool call and its result, whose JSON has about size bytes. The result is a
// random excerpt with a unique first line, so no gateway has seen it before.
func (s sourceCode) toolUse(size int) []message {
	length := (size - 330) * 9 / 10 // the rest is the two envelopes, and escapes
	id := rand.Uint64()
	path, callID := fmt.Sprintf("http/%x.go", id), fmt.Sprintf("call_%x", id)
	excerpt := strings.ToValidUTF8(string(s[rand.IntN(len(s)-length):][:length]), "")
	function := map[string]any{"name": "read_file", "arguments": fmt.Sprintf(`{"path":%q}`, path)}
	return []message{
		{"role": "assistant", "content": "I will read the next file.", "tool_calls": []any{
			map[string]any{"id": callID, "type": "function", "function": function},
		}},
		{"role": "tool", "tool_call_id": callID, "content": "// " + path + "\n" + excerpt},
	}
}
