package demo

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"math"
)

// These functions mock OpenAI's APIs. A plan has one response's text, usage and timing.

func serveChat(s *sender) {
	p := s.plan
	finish := "stop"
	if p.truncated {
		finish = "length"
	}
	if !p.call.Stream {
		body := object{
			"id": "chatcmpl-demo", "object": "chat.completion", "created": 0, "model": p.call.Model,
			"choices": []any{object{
				"index": 0, "message": object{"role": "assistant", "content": p.text(), "refusal": nil},
				"logprobs": nil, "finish_reason": finish,
			}},
		}
		if !p.noUsage {
			body["usage"] = chatUsage(p)
		}
		s.sendWhole(body)
		return
	}
	s.beginStream()
	s.sendEvent("", chatChunk(p, object{"role": "assistant", "content": ""}, nil))
	if !s.sendTexts(func(text string) { s.sendEvent("", chatChunk(p, object{"content": text}, nil)) }) {
		return
	}
	s.sendEvent("", chatChunk(p, object{}, finish))
	if p.call.IncludeUsage && !p.noUsage {
		last := chatChunk(p, nil, nil)
		last["choices"], last["usage"] = []any{}, chatUsage(p)
		s.sendEvent("", last)
	}
	s.sendData("", "[DONE]")
}

func chatChunk(p plan, delta object, finish any) object {
	chunk := object{
		"id": "chatcmpl-demo", "object": "chat.completion.chunk", "created": 0, "model": p.call.Model,
		"choices": []any{object{"index": 0, "delta": delta, "logprobs": nil, "finish_reason": finish}},
	}
	if p.call.IncludeUsage {
		chunk["usage"] = nil
	}
	return chunk
}

func chatUsage(p plan) object {
	return object{
		"prompt_tokens": p.in, "completion_tokens": p.out, "total_tokens": p.in + p.out,
		"prompt_tokens_details":     object{"cached_tokens": p.cached, "audio_tokens": 0},
		"completion_tokens_details": object{"reasoning_tokens": 0},
	}
}

func serveResponses(s *sender) {
	p := s.plan
	if !p.call.Stream {
		s.sendWhole(response(p, true))
		return
	}
	number := 0
	send := func(name string, fields object) {
		fields["type"], fields["sequence_number"] = name, number
		number++
		s.sendEvent(name, fields)
	}
	at := func(fields object) object {
		fields["item_id"], fields["output_index"], fields["content_index"] = "msg_demo", 0, 0
		return fields
	}
	s.beginStream()
	send("response.created", object{"response": response(p, false)})
	send("response.output_item.added", object{"output_index": 0, "item": responseItem("in_progress", nil)})
	send("response.content_part.added", at(object{"part": responsePart("")}))
	if !s.sendTexts(func(text string) { send("response.output_text.delta", at(object{"delta": text, "logprobs": []any{}})) }) {
		return
	}
	send("response.output_text.done", at(object{"text": p.text(), "logprobs": []any{}}))
	send("response.content_part.done", at(object{"part": responsePart(p.text())}))
	send("response.output_item.done", object{"output_index": 0, "item": responseItem("completed", []any{responsePart(p.text())})})
	send("response.completed", object{"response": response(p, true)})
}

func response(p plan, done bool) object {
	r := object{
		"id": "resp_demo", "object": "response", "created_at": 0, "model": p.call.Model, "status": "in_progress", "output": []any{},
		"error": nil, "incomplete_details": nil, "instructions": nil, "metadata": object{}, "parallel_tool_calls": true,
		"temperature": 1, "tool_choice": "auto", "tools": []any{}, "top_p": 1, "usage": nil,
	}
	if !done {
		return r
	}
	r["status"], r["output"] = "completed", []any{responseItem("completed", []any{responsePart(p.text())})}
	if !p.noUsage {
		r["usage"] = object{
			"input_tokens": p.in, "input_tokens_details": object{"cached_tokens": p.cached},
			"output_tokens": p.out, "output_tokens_details": object{"reasoning_tokens": 0}, "total_tokens": p.in + p.out,
		}
	}
	return r
}

func responseItem(status string, content []any) object {
	if content == nil {
		content = []any{}
	}
	return object{"id": "msg_demo", "type": "message", "role": "assistant", "status": status, "content": content}
}

func responsePart(text string) object {
	return object{"type": "output_text", "text": text, "annotations": []any{}, "logprobs": []any{}}
}

// maxInputs is OpenAI's bound per call.
const maxInputs = 2048

// serveEmbeddings gives all inputs the same embedding.
func serveEmbeddings(s *sender) {
	p := s.plan
	var request struct {
		Input  json.RawMessage `json:"input"`
		Format string          `json:"encoding_format"`
	}
	var inputs []json.RawMessage
	n := 1
	if json.Unmarshal(p.requestBody, &request) == nil && json.Unmarshal(request.Input, &inputs) == nil {
		n = min(max(len(inputs), 1), maxInputs)
	}
	data := make([]any, n)
	for i := range data {
		data[i] = object{"object": "embedding", "index": i, "embedding": embedding(request.Format)}
	}
	body := object{"object": "list", "model": p.call.Model, "data": data}
	if !p.noUsage {
		body["usage"] = object{"prompt_tokens": p.in, "total_tokens": p.in}
	}
	s.sendWhole(body)
}

// embedding returns numbers, or base64, which SDKs request.
func embedding(format string) any {
	numbers := []float32{0.25, -0.5, 0.75}
	if format != "base64" {
		return numbers
	}
	var packed []byte
	for _, n := range numbers {
		packed = binary.LittleEndian.AppendUint32(packed, math.Float32bits(n))
	}
	return base64.StdEncoding.EncodeToString(packed)
}
