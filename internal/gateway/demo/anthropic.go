package demo

// serveMessages mocks Anthropic's Messages API. s.plan has the response's text, usage and timing.
func serveMessages(s *sender) {
	p := s.plan
	reason := "end_turn"
	if p.truncated {
		reason = "max_tokens"
	}
	if !p.call.Stream {
		body := message(p, p.out)
		body["content"], body["stop_reason"] = []any{object{"type": "text", "text": p.text()}}, reason
		s.sendWhole(body)
		return
	}
	send := func(name string, fields object) {
		fields["type"] = name
		s.sendEvent(name, fields)
	}
	s.beginStream()
	send("message_start", object{"message": message(p, min(p.out, 1))})
	send("content_block_start", object{"index": 0, "content_block": object{"type": "text", "text": ""}})
	send("ping", object{})
	if !s.sendTexts(func(text string) {
		send("content_block_delta", object{"index": 0, "delta": object{"type": "text_delta", "text": text}})
	}) {
		return
	}
	send("content_block_stop", object{"index": 0})
	last := object{"delta": object{"stop_reason": reason, "stop_sequence": nil}}
	if !p.noUsage {
		last["usage"] = object{"output_tokens": p.out}
	}
	send("message_delta", last)
	send("message_stop", object{})
}

// message has no content, and out output tokens. As at Anthropic, input tokens exclude cached ones.
func message(p plan, out int64) object {
	m := object{
		"id": "msg_demo", "type": "message", "role": "assistant", "model": p.call.Model, "content": []any{},
		"stop_reason": nil, "stop_sequence": nil,
	}
	if !p.noUsage {
		m["usage"] = object{
			"input_tokens": p.in - p.cached, "cache_creation_input_tokens": 0, "cache_read_input_tokens": p.cached, "output_tokens": out,
		}
	}
	return m
}
