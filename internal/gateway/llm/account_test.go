package llm

import (
	"net/url"
	"strings"
	"testing"
)

func TestStoredObjectsAndSeparateLimits(t *testing.T) {
	for line := range strings.Lines(`stored /responses {"store":null}
plain /responses {"store":false,"previous_response_id":null,"input":[{"id":"m","role":"user","content":"file_id"}]}
plain /responses/compact {}
plain /responses {"store":false,"tools":[{"parameters":{"properties":{"file_id":{"type":"string"}}}}]}
stored /responses {"store":false,"conversation":{"id":"c"}}
stored /responses {"store":false,"background":true}
stored /responses {"store":false,"prompt":{"id":"p"}}
stored /responses {"store":false,"input":[{"type":"item_reference","id":"m"}]}
stored /responses {"store":false,"tools":[{"vector_store_ids":["v"]}]}
stored /interactions {}
plain /interactions {"store":false}
stored /chat/completions {"store":true}
plain /chat/completions {"service_tier":"priority"}
separate /chat/completions {"service_tier":"flex"}
separate /messages {"speed":"fast"}
stored /messages {"container":"c"}
stored /messages {"messages":[{"content":[{"source":{"file_id":"f"}}]}]}
plain /images/generations {"background":"auto"}
stored /m:generateContent {"cachedContent":"c"}
stored /m:generateContent {"contents":[{"fileUri":"https://generativelanguage.googleapis.com/v1beta/files/f"}]}
plain /m:generateContent {"contents":[{"fileUri":"https://example.com/f"}]}`) {
		c := strings.Fields(line)
		q, err := Inspect(OpenAI, &url.URL{Path: "/v1" + c[1]}, nil, []byte(c[2]), Options{})
		if err != nil || q.UsesStoredObjects() != (c[0] == "stored") || q.HasSeparateLimit() != (c[0] == "separate") {
			t.Errorf("%s: stored %t, separate %t, error %v", c, q.UsesStoredObjects(), q.HasSeparateLimit(), err)
		}
	}
}

func TestStoredConversations(t *testing.T) {
	for line := range strings.Lines(`begins /responses {}
begins /responses {"store":true,"previous_response_id":""}
begins /responses {"store":false,"background":true}
continues /responses {"store":false,"previous_response_id":"r"}
continues /responses/compact {"previous_response_id":"r"}
continues /responses {"input":[{"id":"r","type":"reasoning"}]}
other /responses {"store":false}
other /responses {"prompt":{"id":"p"}}
other /responses {"conversation":"c"}
other /responses {"input":[{"content":[{"file_id":"f"}]}]}
other /chat/completions {"store":true}`) {
		c := strings.Fields(line)
		q, err := Inspect(OpenAI, &url.URL{Path: "/v1" + c[1]}, nil, []byte(c[2]), Options{})
		if got := q.Conversation(); err != nil || got.IsStored != (c[0] != "other") || (got.State != 0) != (c[0] == "continues") {
			t.Errorf("%s: got %+v, error %v", c, got, err)
		}
	}
}

func TestIsMetadata(t *testing.T) {
	for want, requests := range map[bool]string{
		true: `GET/v1/models GET/v1/models/org/m:8b GET/api/tags POST/v1/messages/count_tokens POST/tokenize
POST/v1/responses/input_tokens POST/v1/models/m:countTokens POST/model/m:0/count-tokens
POST/v1/models/count-tokens:rawPredict`,
		false: `POST/v1/models POST/v1/moderations POST/v1/responses;/tokenize POST/v1/responses/../tokenize
POST/v1/chat/completions/tokenize POST/models/org/tokenize POST/models/m:generateContent:countTokens
GET/models/m:generateContent GET/v1/realtime/models`,
	} {
		for request := range strings.FieldsSeq(requests) {
			if method, p, _ := strings.Cut(request, "/"); IsMetadata(method, "/"+p) != want {
				t.Errorf("%s: expected %t", request, want)
			}
		}
	}
}
