package llm

import (
	"bytes"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/money"
)

// A Request is a Call with everything else that its cost depends on.
type Request struct {
	Call

	// Edit must be applied to the body before forwarding.
	Edit Edit

	// Models are the models named besides Model, such as in fallbacks and tools. There are fewer
	// than MaxModels.
	Models []string

	// Tools are the tools that cost more than their tokens.
	Tools BilledTools

	// Batch is the request's role in a file-based batch, and Files are the related IDs.
	Batch BatchRole
	Files []string

	// ServiceTier is the requested tier in lowercase, or empty.
	ServiceTier string

	// Speed and Region are the requested inference settings in lowercase, or empty.
	Speed, Region string

	media        media
	imageModel   string // of the image tool, or empty
	headerTier   string // the service tier in Amazon's request header, in lowercase
	usesObjects  bool
	conversation Conversation

	// Hidden describes prompt content outside the request. It needs Options.Strict.
	Hidden Hidden

	choices, unstated int64     // all choices, and those without a maximum
	statedOutput      int64     // the sum of the maximums of the others
	maxSite           *editSite // nil if no maximum can be written
	written           int64     // the result of WriteMaximum

	wantsLongCache, hasAudio, wantsAudio bool

	path        string // empty if the call is never charged
	isRead      bool   // Watch returned it
	isError     bool   // the response has an error status
	cost        cost
	input       inputEvidence
	multiChoice bool
	images      int64 // requested
	searches    int64 // the minimum charge: Chat Completions does not report the search of web_search_options
	densePrompt int64 // extra tokens for digits and non-Latin scripts, not in Prompt
}

// Estimate returns q's usage at maximum output.
func (q *Request) Estimate() money.Counts {
	return money.Counts{money.Input: q.Prompt, money.Output: q.MaxOutput, money.Images: q.images, money.Seconds: q.media.seconds}
}

// IsMetered reports whether q may cost anything, even at the endpoint Other, which reserves nothing.
func (q *Request) IsMetered() bool { return q.path != "" }

// HasInput reports whether the body of a call to an unknown path has a field that is named like a
// model's input, such as prompt.
func (q *Request) HasInput() bool { return q.input == hasInput }

// IsBatch reports whether q starts a batch, or reads a batch or a file with its results.
func (q *Request) IsBatch() bool {
	for segment := range strings.FieldsFuncSeq(q.path, func(r rune) bool { return r == '/' || r == ':' }) {
		if segment == "batches" || segment == "batch" || segment == "batchGenerateContent" || segment == "files" && q.isRead {
			return q.isRead || q.Background
		}
	}
	return false
}

// watchesObjects reports whether the response may concern an object that outlives the call.
func (q *Request) watchesObjects() bool { return q.Background || q.cost >= unknown }

// Refused returns a copy of q for metering an error response, which is free unless it reports output.
func (q *Request) Refused() *Request {
	rejected := *q
	rejected.isError, rejected.IncludeUsage, rejected.Background, rejected.Batch = true, true, false, NoBatch
	return &rejected
}

// Watch returns the Request for a method other than POST, if it has no body or ChangesObject is true.
// It starts no work, but its response may show stored objects' usage.
func Watch(u *url.URL) Request {
	return Request{Model: ModelOf(u), path: u.Path, isRead: true, cost: free}
}

// Inspect is like ReadCall, but also accepts forms, and returns an Edit to avoid copying the body.
// The body must be uncompressed.
func Inspect(s Style, u *url.URL, h http.Header, body []byte, o Options) (Request, error) {
	o = o.withDefaults()
	form, err := readForm(h.Get("Content-Type"), body)
	if err != nil {
		return Request{}, err
	}
	var q Request
	switch e, _ := findEndpoint(s, u.Path); {
	case form == nil:
		q, err = inspectCall(s, u.Path, body, o)
	case e.batch == UploadsFile && form.purpose == batchPurpose, e.batch == UploadsPart:
		q, err = readBatch(s, e.batch, u.Path, form.partsOf(body), o)
	default:
		o.KeepStreamOptions = true
		q, err = inspectCall(s, u.Path, form.toJSON(), o)
		if q.media.kind == transcript {
			q.media.seconds = max(form.seconds, 1)
		}
		q.Edit, q.maxSite = (Edit{}), nil
		if q.cost == unknown {
			q.Prompt += int64(form.files) * o.MediaTokens
		}
	}
	if err != nil {
		return Request{}, err
	}
	if q.Model == "" {
		q.Model = ModelOf(u)
	}
	q.headerTier = strings.ToLower(h.Get(tierHeader))
	q.Models = slices.DeleteFunc(q.Models, func(name string) bool { return name == q.Model })
	return q, nil
}

// inspectCall is like ReadCall, but returns the full Request.
func inspectCall(s Style, path string, body []byte, o Options) (Request, error) {
	o = o.withDefaults()
	e, model := findEndpoint(s, path)
	if e == &unknownEndpoint {
		switch o.UnknownPaths {
		case CountUnknown:
		case DenyUnknown:
			return Request{}, &RequestError{
				Reason: "requests to this path are not forwarded because their cost is unknown", Status: http.StatusForbidden,
			}
		case AllowUnknown:
			e = &unknownFreeEndpoint
		}
	}
	if model == "" && (e == &unknownEndpoint || e == &unknownFreeEndpoint) {
		model = modelBeforeMethod(path)
	}
	skip := 0
	if text := bytes.TrimPrefix(body, []byte(byteOrderMark)); startsObject(text) {
		skip = len(body) - len(text) // some servers skip the mark, and others reject it
	}
	r := newRequestParser(e, body[skip:], o)
	if err := r.readAll(); err != nil {
		return Request{}, err
	}
	if model != "" {
		r.call.Model = model // upstreams ignore the model in the body if the path names one
	}
	r.finishCall()
	if r.err != nil {
		return Request{}, r.err
	}
	q := Request{
		Edit: r.bodyEdit(), Models: r.models, ServiceTier: r.serviceTier, cost: e.cost, input: r.input,
		multiChoice: max(r.choices, r.prompts) > 1, usesObjects: r.usesObjects(path), conversation: r.prompt.conversation.Conversation,
	}
	q.Call, q.Edit.Skip, q.conversation.IsStored = r.call, skip, r.usesOnlyResponses(path)
	if e != &unknownFreeEndpoint {
		q.path = path
	}
	if q.Endpoint != Other {
		q.densePrompt = r.prompt.denseTokens()
	}
	// Amazon has one path for all models
	if isVector := e.maximum == "" && containsAny(q.Model, "embed", "rerank"); e.cost == promptAndOutput && !isVector {
		q.choices, q.unstated, q.statedOutput = r.countChoices()
	}
	if o.Strict && q.Endpoint != Other {
		r.readStrictly(&q)
	}
	q.Speed, q.Region, q.imageModel, q.Tools = r.speed, r.region, r.imageModel, r.tools
	q.searches = r.searches
	if q.Endpoint == Generation || q.Endpoint == Unknown {
		q.media = mediaOf(path, r.text)
	}
	if e.makesImages {
		q.images = max(r.choices, 1)
	}
	switch e.batch {
	case RunsFiles:
		q.Batch, q.Files = RunsFiles, r.files
	case JoinsParts:
		q.Batch, q.Files = JoinsParts, Segments(path)[1:2]
	default:
	}
	return q, nil
}
