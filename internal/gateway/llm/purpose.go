package llm

import (
	"net/http"
	"path"
	"strings"
)

// A Purpose is what a request does at a provider.
type Purpose uint8

// The purposes.
const (
	Management Purpose = iota // anything else, such as access to files, batches and stored responses
	Inference                 // runs a model and returns its output, lists models, or counts tokens
	Realtime                  // starts a session, or creates credentials for one, whose usage no response reports
	FineTuning                // starts or resumes training
)

// These are patterns as in endpoint.paths, separated by spaces.
const (
	realtimePaths = "/realtime /realtime/client_secrets /realtime/sessions /realtime/transcription_sessions /realtime/calls /realtime/calls/{id}/accept " +
		"/realtime/translations /realtime/translations/client_secrets /realtime/translations/calls " +
		"/live/sessions /live/sessions/{id}/accept /live/sessions/{id}/fork /chatkit/sessions " + // OpenAI
		"/realtimeapi/sessions /realtimertc " + // Azure
		"/auth_tokens BidiGenerateContent " + // Google
		"/invoke-with-bidirectional-stream" // Amazon

	fineTuningPaths = "/fine_tuning/jobs /fine_tuning/jobs/{id}/resume /fine_tuning/jobs/{id}/start /fine-tunes /finetuned-models " +
		"/tuningJobs /tuningJobs:rebaseTunedModel /tunedModels /model-customization-jobs"

	// otherInferencePaths count tokens, or run a model although the dialects have no estimate for them.
	otherInferencePaths = "/responses/input_tokens /messages/count_tokens /count-tokens /count-tokens:rawPredict :countTokens :computeTokens " +
		"/tokenize /detokenize /apply-template /api/show /moderations /ocr /interactions :predict " +
		"/alpha/search /memories/trace_summarize" // Codex

	// catalogPaths describe the models or the server in response to a GET.
	catalogPaths = "/models /models/{model} /foundation-models /foundation-models/{model} /inference-profiles /inference-profiles/{model} " +
		"/api/tags /api/ps /api/version"

	// tokenCountPaths count tokens for a model in the path, and tokenizerPaths for one in the body.
	tokenCountPaths = "/models/{id}:countTokens /models/{id}:computeTokens /models/count-tokens:rawPredict /model/{model}/count-tokens"
	tokenizerPaths  = "/responses/input_tokens /messages/count_tokens /tokenize /detokenize /apply-template /api/show"

	// objectPaths are stored objects that PUT, PATCH or DELETE change without running a model.
	objectPaths = "/files/{id} /files/{id}/content /uploads/{id} /vector_stores/{id} /assistants/{id} /models/{id} " +
		"/upload/{id}/files /cachedContents/{id} /tunedModels/{id} /corpora/{id} /documents/{id} /chunks/{id} /permissions/{id} " + // Google
		"/agents/{id} /libraries/{id} /datasets/{id} /guardrails/{id} " + // Mistral, Cohere, Amazon
		"/api/delete /api/blobs/{id}" // Ollama

	// maxPlainSegments bounds the work of isUnambiguous.
	maxPlainSegments = 32
)

// PurposeOf returns the purpose of a request on a route of style s. p is the decoded path that the provider receives.
func PurposeOf(s Style, method, p string) Purpose {
	clean, isPost := path.Clean(p), method == http.MethodPost
	switch {
	case isPost && matchesAny(realtimePaths, clean):
		return Realtime
	case isPost && matchesAny(fineTuningPaths, clean):
		return FineTuning
	case containsAny(strings.ToLower(clean)+"/", "/files/", "/threads/", "/agents/automations/", "/operations/"):
		return Management // paths of stored objects can end like those of model calls
	case isPost && isInferenceCall(s, clean), (method == http.MethodGet || method == http.MethodHead) && matchesAny(catalogPaths, clean):
		return Inference
	}
	return Management
}

// IsMetadata reports whether a request only describes models or counts tokens, and so runs no model.
// path is the decoded path that the provider receives. A path that a server could take for a model
// call is not metadata.
func IsMetadata(method, path string) bool {
	switch method {
	case http.MethodGet, http.MethodHead:
		return matchesAny(catalogPaths, path) && isUnambiguous(path)
	case http.MethodPost:
		// After /models/, a suffix such as /tokenize could be part of a model's name.
		return (matchesAny(tokenCountPaths, path) ||
			matchesAny(tokenizerPaths, path) && !containsAny(strings.ToLower(path), "/models/", "/model/")) && isUnambiguous(path)
	}
	return false
}

// ChangesObject reports whether a request only uploads, changes or deletes a stored object of a known
// API, so that its body runs no model. path is decoded.
func ChangesObject(method, path string) bool {
	if method != http.MethodPut && method != http.MethodPatch && method != http.MethodDelete {
		return false
	}
	path = strings.TrimSuffix(path, "/")
	// An ID with a colon may name a method, as in /models/ID:predict.
	hasMethod := strings.Contains(path[strings.LastIndexByte(path, '/')+1:], ":") && !matchesAny("/api/blobs/{id}", path)
	return !hasMethod && matchesAny(objectPaths, path) && isUnambiguous(path)
}

// isUnambiguous reports whether p stays clear of model calls, even if a server truncates or decodes it.
func isUnambiguous(p string) bool {
	p = strings.ToLower(strings.TrimSuffix(p, "/"))
	isSpecial := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`;?#%\`, r) }
	if p != path.Clean(p) || strings.ContainsFunc(p, isSpecial) || strings.Count(p, "/")+strings.Count(p, ":") > maxPlainSegments {
		return false
	}
	for _, suffix := range [...]string{"/responses/input_tokens", "/messages/count_tokens"} {
		p = strings.TrimSuffix(p, suffix)
	}
	for ; p != ""; p = p[:max(strings.LastIndexAny(p, "/:"), 0)] {
		e, _ := findEndpoint(Anthropic, p)
		if e.kind != Other && e != &unknownEndpoint || matchesAny(realtimePaths+" /ocr /interactions :predict :predictLongRunning", p) {
			return false
		}
	}
	return true
}

// isInferenceCall reports whether a POST to p gets its result in the response, and not from a stored object.
func isInferenceCall(s Style, p string) bool {
	e, _ := findEndpoint(s, p)
	return e.kind != Other && e.kind != Unknown && (!e.background || e.makesImages) || matchesAny(otherInferencePaths, p)
}

// matchesAny reports whether the end of path p matches one of the patterns.
func matchesAny(patterns, p string) bool {
	for pattern := range strings.SplitSeq(patterns, " ") {
		if _, ok := matchPath(pattern, p); ok {
			return true
		}
	}
	return false
}
