package interop

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"io"
	"maps"
	"math"
	"net/http"
	"strings"
)

// serveChat mocks OpenAI's chat completions. A stream reports usage only on request, in its own event.
func serveChat(t *exchange) int64 {
	usage := object{
		"prompt_tokens": t.in, "completion_tokens": t.out, "total_tokens": t.in + t.out,
		"prompt_tokens_details":     object{"cached_tokens": 8},
		"completion_tokens_details": object{"reasoning_tokens": 5},
	}
	resp := func(kind string, choices ...any) object {
		return object{"id": "chatcmpl-1", "object": kind, "created": 1, "model": t.Model, "choices": choices}
	}
	if !t.wantsStream(false) {
		message, reason := object{"role": "assistant", "content": strings.Join(pieces(), "")}, "stop"
		if len(t.Tools) > 0 {
			call := object{"id": "call_1", "type": "function", "function": object{"name": toolName, "arguments": toolInput}}
			message, reason = object{"role": "assistant", "content": nil, "tool_calls": []any{call}}, "tool_calls"
		}
		whole := resp("chat.completion", object{"index": 0, "message": message, "finish_reason": reason, "logprobs": nil})
		whole["usage"] = usage
		t.writeJSON(http.StatusOK, whole)
		return t.in + t.out
	}
	t.w.Header().Set("Content-Type", eventStream)
	send := func(delta object, reason any) {
		t.event("", resp("chat.completion.chunk", object{"index": 0, "delta": delta, "finish_reason": reason}))
	}
	send(object{"role": "assistant", "content": ""}, nil)
	if !t.text(func(piece string) { send(object{"content": piece}, nil) }) {
		return promptEstimate + pieceEstimate
	}
	send(object{}, "stop")
	if t.StreamOptions.IncludeUsage {
		last := resp("chat.completion.chunk")
		last["choices"], last["usage"] = []any{}, usage
		t.event("", last)
	}
	_, _ = io.WriteString(t.w, "data: [DONE]\n\n")
	return t.in + t.out
}

// serveResponses mocks OpenAI's Responses API. A stream reports usage last.
func serveResponses(t *exchange) int64 {
	content := object{"type": "output_text", "text": strings.Join(pieces(), ""), "annotations": []any{}}
	item := object{"type": "message", "id": "msg_1", "role": "assistant", "status": "completed", "content": []any{content}}
	if len(t.Tools) > 0 {
		item = object{
			"type": "function_call", "id": "fc_1", "call_id": "call_1", "name": toolName, "arguments": toolInput, "status": "completed",
		}
	}
	response := func(status string, output ...any) object {
		return object{
			"id": "resp_1", "object": "response", "created_at": 1, "model": t.Model, "status": status,
			"output": append([]any{}, output...), "usage": nil,
			"error": nil, "incomplete_details": nil, "instructions": nil, "metadata": object{},
			"parallel_tool_calls": true, "tools": []any{}, "tool_choice": "auto",
		}
	}
	done := response("completed", item)
	done["usage"] = object{
		"input_tokens": t.in, "output_tokens": t.out, "total_tokens": t.in + t.out,
		"input_tokens_details": object{"cached_tokens": 8}, "output_tokens_details": object{"reasoning_tokens": 5},
	}
	if !t.wantsStream(false) {
		t.writeJSON(http.StatusOK, done)
		return t.in + t.out
	}
	t.w.Header().Set("Content-Type", eventStream)
	number := 0
	send := func(kind string, fields object) {
		fields["type"], fields["sequence_number"] = kind, number
		number++
		t.event(kind, fields)
	}
	begun := object{"type": "message", "id": "msg_1", "role": "assistant", "status": "in_progress", "content": []any{}}
	part := object{"item_id": "msg_1", "output_index": 0, "content_index": 0}
	with := func(key string, value any) object {
		fields := object{key: value}
		maps.Copy(fields, part)
		return fields
	}
	send("response.created", object{"response": response("in_progress")})
	send("response.output_item.added", object{"output_index": 0, "item": begun})
	send("response.content_part.added", with("part", object{"type": "output_text", "text": "", "annotations": []any{}}))
	if !t.text(func(piece string) { send("response.output_text.delta", with("delta", piece)) }) {
		return promptEstimate + pieceEstimate
	}
	send("response.output_text.done", with("text", content["text"]))
	send("response.content_part.done", with("part", content))
	send("response.output_item.done", object{"output_index": 0, "item": item})
	send("response.completed", object{"response": done})
	return t.in + t.out
}

// serveEmbeddings mocks OpenAI's embeddings, which report only input tokens.
func serveEmbeddings(t *exchange) int64 {
	vector := []float32{0.25, -0.5}
	var embedding any = vector
	if t.EncodingFormat == "base64" {
		var packed []byte
		for _, f := range vector {
			packed = binary.LittleEndian.AppendUint32(packed, math.Float32bits(f))
		}
		embedding = base64.StdEncoding.EncodeToString(packed)
	}
	t.writeJSON(http.StatusOK, object{
		"object": "list", "model": t.Model, "data": []any{object{"object": "embedding", "index": 0, "embedding": embedding}},
		"usage": object{"prompt_tokens": t.in, "total_tokens": t.in},
	})
	return t.in
}

// serveMessages mocks Anthropic, which reports cached tokens separately. A stream reports input
// first and output near its end.
func serveMessages(t *exchange) int64 {
	message := func(out int64, reason any, content ...any) object {
		return object{
			"id": "msg_1", "type": "message", "role": "assistant", "model": t.Model, "content": append([]any{}, content...),
			"stop_reason": reason, "stop_sequence": nil,
			"usage": object{
				"input_tokens": t.in - 12, "cache_read_input_tokens": 8, "cache_creation_input_tokens": 4, "output_tokens": out,
			},
		}
	}
	if !t.wantsStream(false) {
		if len(t.Tools) > 0 {
			t.writeJSON(http.StatusOK,
				message(t.out, "tool_use", object{
					"type": "tool_use", "id": "toolu_1", "name": toolName, "input": json.RawMessage(toolInput),
				}))
		} else {
			t.writeJSON(http.StatusOK, message(t.out, "end_turn", object{"type": "text", "text": strings.Join(pieces(), "")}))
		}
		return t.in + t.out
	}
	t.w.Header().Set("Content-Type", eventStream)
	send := func(kind string, fields object) {
		fields["type"] = kind
		t.event(kind, fields)
	}
	send("message_start", object{"message": message(1, nil)})
	send("content_block_start", object{"index": 0, "content_block": object{"type": "text", "text": ""}})
	send("ping", object{})
	if !t.text(func(piece string) {
		send("content_block_delta", object{"index": 0, "delta": object{"type": "text_delta", "text": piece}})
	}) {
		return t.in + 1 + pieceEstimate
	}
	send("content_block_stop", object{"index": 0})
	send("message_delta", object{"delta": object{"stop_reason": "end_turn", "stop_sequence": nil}, "usage": object{"output_tokens": t.out}})
	send("message_stop", object{})
	return t.in + t.out
}

// serveGemini reports thoughts separately, and cumulative usage in each event.
func serveGemini(t *exchange) int64 {
	const thoughts = 5
	resp := func(out int64, reason string, part object) object {
		candidate := object{"index": 0, "content": object{"role": "model", "parts": []any{part}}}
		if reason != "" {
			candidate["finishReason"] = reason
		}
		return object{
			"candidates": []any{candidate}, "modelVersion": t.Model, "responseId": "r1",
			"usageMetadata": object{
				"promptTokenCount": t.in, "cachedContentTokenCount": 8, "candidatesTokenCount": out - thoughts,
				"thoughtsTokenCount": thoughts,
				"totalTokenCount":    t.in + out,
			},
		}
	}
	if !t.wantsStream(false) {
		part := object{"text": strings.Join(pieces(), "")}
		if len(t.Tools) > 0 {
			part = object{"functionCall": object{"name": toolName, "args": json.RawMessage(toolInput)}}
		}
		t.writeJSON(http.StatusOK, resp(t.out, "STOP", part))
		return t.in + t.out
	}
	t.w.Header().Set("Content-Type", eventStream)
	const begun = thoughts + 2 // the output tokens reported with the first piece
	if !t.text(func(piece string) { t.event("", resp(begun, "", object{"text": piece})) }) {
		return t.in + begun
	}
	t.event("", resp(t.out, "STOP", object{"text": ""}))
	return t.in + t.out
}

// serveOllama streams NDJSON by default. The last line reports usage.
func serveOllama(t *exchange) int64 {
	resp := func(done bool, text string) object {
		return object{
			"model": t.Model, "created_at": "2026-01-01T00:00:00Z", "message": object{"role": "assistant", "content": text}, "done": done,
		}
	}
	end := func(last object) int64 {
		last["done_reason"], last["total_duration"], last["prompt_eval_count"], last["eval_count"] = "stop", 5_000_000, t.in, t.out
		return t.in + t.out
	}
	if !t.wantsStream(true) {
		whole := resp(true, strings.Join(pieces(), ""))
		if len(t.Tools) > 0 {
			call := object{"function": object{"name": toolName, "arguments": json.RawMessage(toolInput)}}
			whole["message"] = object{"role": "assistant", "content": "", "tool_calls": []any{call}}
		}
		tokens := end(whole)
		t.writeJSON(http.StatusOK, whole)
		return tokens
	}
	t.w.Header().Set("Content-Type", "application/x-ndjson")
	if !t.text(func(piece string) { t.event("", resp(false, piece)) }) {
		return promptEstimate + pieceEstimate
	}
	last := resp(true, "")
	tokens := end(last)
	t.event("", last)
	return tokens
}
