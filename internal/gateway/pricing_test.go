package gateway_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const workPrices = `
small: {input: 1, output: 1}
sm*: {input: 50, output: 50}
large: {input: 10, output: 10}
us.acme.large-v1:0: {input: 11, output: 11}
family: {input: 2, output: 2}
family-pro: {input: 20, output: 20}
gpt-image-1: {input: 40, output: 40, images: 0}
painter: {input: 30, output: 30, images: 0}
modes: {input: 1, output: 1, searches: 0.01, multipliers: {fast: 6, us: 1.1}}
tiered: {input: 1, output: 1, service_tiers: {fast: {input: 3, output: 3}}}
grounded: {input: 1, output: 1, searches: 0.01, search_billing: per_prompt}
voice: {input: 0, output: 0, output_audio: 10}
timed: {input: 0, output: 0, seconds: 0.01}
`

func newPricingCluster(t *testing.T) budgetCluster {
	t.Helper()
	const amount = "quota 1000 per day"
	return budgetCluster{newScriptedCluster(t, pricesSection(t, workPrices)+"\nmodels: {family: family-*}\n",
		"budget: {key: identity.id, unit: usd, limit: "+amount+"}",
		"limits: [tokens, budget], llm: {reserve: strict}"), amount}
}

// Each model uses 1,000 tokens.
func TestPriceFollowsServingModelAndMode(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	const (
		image    = `"tool_usage":{"image_gen":{"input_tokens":100,"output_tokens":900}},`
		painter  = `"tools":[{"model":"painter","type":"image_generation"}]`
		searches = `,"server_tool_use":{"web_search_requests":3}`
	)
	synctest.Test(t, func(t *testing.T) {
		b := newPricingCluster(t)
		for _, c := range []struct{ model, request, response, usage, reserved, cost string }{
			{"large", "", `"model":"small",`, "", "0.01", "0.001"},
			{"small", "", `"model":"models/large",`, "", "0.001", "0.01"},
			{"small", "", `"model":"unlisted",`, "", "0.001", "0.001"},
			{"small", "", `"model":"small-0613",`, "", "0.001", "0.001"},
			{"us.acme.large-v1:0", "", `"model":"large",`, "", "0.011", "0.011"},
			{"family-pro", "", `"model":"family-new",`, "", "0.02", "0.02"},
			{"family-new", "", "", "", "0.002", "0.002"},
			{"family-new", `,"models":["family-pro"]`, `"model":"family-pro",`, "", "0.02", "0.02"},
			{"small", "", image, "", "0.001", "0.041"},
			{"small", "," + painter, image, "", "0.03036", "0.031"},
			{"small", "", image + painter + ",", "", "0.001", "0.031"},
			{"modes", `,"speed":"fast"`, "", `,"speed":"fast","inference_geo":"us"` + searches, "0.0066", "0.0366"},
			{"modes", `,"speed":"fast","inference_geo":"global"`, "", `,"speed":"standard"`, "0.006", "0.001"},
			{"modes", `,"speed":"fast"`, `"metadata":{"speed":"standard"},`, "", "0.0066", "0.006"},
			{"modes", "", "", `,"inference_geo":"us"`, "0.0011", "0.0011"},
			{"tiered", `,"speed":"fast"`, "", `,"speed":"fast","service_tier":"standard"`, "0.003", "0.003"},
			{"grounded", "", "", searches, "0.001", "0.011"},
		} {
			usage := `"choices":[],"usage":{"prompt_tokens":5,"completion_tokens":995` + c.usage + "}}"
			for stream, response := range map[string]string{
				"false": "{" + c.response + usage, "true": sse("{"+c.response+usage, "[DONE]"),
			} {
				b.send(postChat, chatWith(c.model, `,"max_tokens":995,"stream":`+stream+c.request), response)
				line := b.lastLogged()
				if reserved, _ := line["reserved_usd"].(string); line["cost_usd"] != c.cost || reserved != c.reserved {
					t.Errorf("%+v with stream %s reserved %v and cost %v", c, stream, reserved, line["cost_usd"])
				}
			}
		}
		b.send(postChat, chatWith("small", `,"stream":true`), sse(`{"model":"large","choices":[{"delta":{"content":"a"}}]}`))
		if cost := b.lastLogged()["cost_usd"]; cost != "0.00006" {
			t.Errorf("a stream without usage cost %v, expected 6 tokens of the model that responded", cost)
		}
	})
}

func (s *scriptedCluster) lastLogged() map[string]any {
	s.spent("tokens", "ann") // waits for it
	lines := s.logged()
	return lines[len(lines)-1]
}

func TestMediaIsEstimated(t *testing.T) {
	testtier.SkipUnderRace(t)
	upload := func(file string) string {
		const part = "--B\r\nContent-Disposition: form-data; name="
		return part + "model\r\n\r\ntimed\r\n" + part + "file; filename=a\r\n\r\n" + file + "\r\n--B--\r\n"
	}
	sound, words := strings.Repeat("x", 63_000), strings.Repeat("word ", 30)
	mp3, wav := upload(sound), upload("RIFF....WAVEfmt ............\x00\x7d\x00\x00"+sound)
	synctest.Test(t, func(t *testing.T) {
		b := newPricingCluster(t)
		for i, c := range []struct{ path, request, response, reserved, cost string }{
			{"audio/speech", `{"model":"voice","input":"` + words + `"}`, "ID3", "0.0021", "0.0021"},
			{"audio/speech", `{"model":"timed","speed":0.5,"input":"` + words + `"}`, "ID3", "0.20", "0.20"},
			{"audio/transcriptions", mp3, "Hello", "0.04", "0.04"},
			{"audio/transcriptions", wav, "Hello", "0.02", "0.02"},
			{"audio/transcriptions", mp3, words, "0.04", "0.10"},
			{"audio/transcriptions", mp3, "WEBVTT\n\n00:01.000 --> 00:02.000\nA\n\n01:00.000 --> 01:05.000\nB\n", "0.04", "0.65"},
			{"audio/translations", mp3, "1\n02:00:00,000 --> 02:01:05,000\nA\n", "0.04", "72.65"},
			{"audio/translations", mp3, `{"duration":1.5,"text":"A"}`, "0.04", "0.02"},
			{"videos", `{"model":"timed","seconds":"12"}`, `{"id":"v1","status":"queued"}`, "0.12", "0.12"},
			{"videos/v1/remix", `{"prompt":"A"}`, `{"id":"v2","model":"timed","status":"queued"}`, "0.0002", "0.04"},
			{"models/timed:predictLongRunning", `{"parameters":{"sampleCount":2}}`, `{"name":"operations/1"}`, "0.16", "0.16"},
		} {
			b.send("POST /v1/"+c.path, c.request, c.response)
			line := b.lastLogged()
			if tokens, _ := line["tokens"].(map[string]any); line["cost_usd"] != c.cost ||
				line["reserved_usd"] != c.reserved || tokens["estimated"] != true {
				t.Errorf("call %d logged %v, expected a reservation of %s and an estimate of %s", i, line, c.reserved, c.cost)
			}
		}
	})
}

// The usage of background work replaces exactly what its estimate has cost.
func TestPricesOfBackgroundWork(t *testing.T) {
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		b := newPricingCluster(t)
		b.send("POST /v1/videos", `{"model":"timed"}`, `{"id":"v1","status":"queued"}`)
		b.send("GET /v1/videos/v1", "", `{"id":"v1","status":"in_progress","seconds":"4"}`)
		b.wantDollars("a running video", "0.04")
		b.send("GET /v1/videos/v1", "", `{"id":"v1","status":"failed"}`)
		b.wantDollars("a failed video", "0.00")
		b.send("POST /v1/responses",
			`{"model":"family-pro","background":true,"input":"hi"}`, `{"id":"r1","model":"large","status":"queued"}`)
		b.send("GET /v1/responses/r1", "", `{"id":"r1","model":"large","status":"completed","usage":`+usageJSON(500, 500)+"}")
		b.wantDollars("a background response", "0.01")
		b.send("POST /v1/messages/batches",
			`{"requests":[{"params":{"model":"modes","max_tokens":9}}]}`, `{"id":"b1","processing_status":"in_progress"}`)
		b.send("GET /v1/messages/batches/b1/results",
			"", `{"result":{"message":{"id":"m1","usage":{"input_tokens":995,"output_tokens":5,"inference_geo":"us"}}}}`)
		b.wantDollars("a regional batch", "0.0111")
	})
}

func TestUpdatingMetadataIsFree(t *testing.T) {
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		b := newPricingCluster(t)
		completion := `{"id":"chatcmpl-a","model":"small","choices":[{"message":{"content":"Hi"}}],"usage":` + usageJSON(500, 500) + "}"
		run := `{"id":"run_a","thread_id":"thread_a","model":"small","status":"completed","usage":` + usageJSON(500, 500) + "}"
		b.send(postChat, chatWith("small", `,"store":true`), completion)
		b.send("POST /v1/threads/thread_a/runs", `{"model":"small"}`, run)
		for _, body := range []string{`{"metadata":{"prompt":"a","model":"b"}}`, `{"metadata":null}`, `{}`} {
			for path, response := range map[string]string{"chat/completions/chatcmpl-a": completion, "threads/thread_a/runs/run_a": run} {
				for _, response := range []string{
					response, strings.Replace(response, `"id":"`, `"id":"proxied-`, 1), strings.Replace(response, `"id"`, `"object"`, 1),
				} {
					if status := b.send("POST /v1/"+path, body, response); status != 200 {
						t.Errorf("%s with %s has status %d", path, body, status)
					}
					b.wantDollars(path+body+response, "0.002")
				}
			}
		}
	})
}
