package llm

import (
	"bytes"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/usage"
)

// A Request is a Call with everything else that its cost depends on.
type Request struct {
	Call

	// Edit is the change to make to the body before it is forwarded.
	Edit Edit

	// Models are the models that the request names besides Model: as fallbacks, in tools, and the like. There are fewer than MaxModels.
	Models []string

	// Batch is the request's role in a batch whose requests are in files, and Files are the IDs that this role describes.
	Batch BatchRole
	Files []string

	// ServiceTier is the service tier that the request asks for, in lower case, or empty.
	ServiceTier string

	// Speed and Region are the inference speed and region that the request asks for, in lower case, or empty.
	Speed, Region string

	media      media
	imageModel string // of the image tool, or empty

	// Hidden describes the part of the prompt that is not in the request. It needs Options.Strict.
	Hidden Hidden

	answers, unstated int64 // the number of answers, and of those without a stated maximum
	statedOutput      int64 // the sum of the maximums of the others
	gap               *gap  // nil if no maximum can be written
	written           int64 // the result of WriteMaximum

	asksLongCache, hasAudio, asksAudio bool

	path        string // empty if the call is never charged
	isRead      bool   // the method is not POST
	isRefused   bool   // the status of the answer is that of an error
	cost        cost
	input       input
	isSeveral   bool  // the call asks for several choices
	images      int64 // number of images that it asks for
	densePrompt int64 // tokens that Prompt lacks because digits and other scripts have fewer characters a token
}

// Estimate returns the usage of q if its output is as long as it may be.
func (q *Request) Estimate() usage.Counts {
	return usage.Counts{usage.Input: q.Prompt, usage.Output: q.MaxOutput, usage.Images: q.images, usage.Seconds: q.media.seconds}
}

// IsMetered reports whether the answer to q may cost anything. That includes calls of the Endpoint Other, which reserve nothing.
func (q *Request) IsMetered() bool { return q.path != "" }

// IsBatch reports whether q starts a batch, or reads a batch or a file with its results.
func (q *Request) IsBatch() bool {
	for segment := range strings.FieldsFuncSeq(q.path, func(r rune) bool { return r == '/' || r == ':' }) {
		if segment == "batches" || segment == "batch" || segment == "batchGenerateContent" || segment == "files" && q.isRead {
			return q.isRead || q.Background
		}
	}
	return false
}

// watchesObjects reports whether the answer to q may be about an object that outlives the call.
func (q *Request) watchesObjects() bool { return q.Background || q.cost >= unknown }

// Refused returns q for an answer whose status is that of an error. Such an answer costs nothing unless it reports output.
func (q *Request) Refused() *Request {
	refused := *q
	refused.isRefused, refused.IncludeUsage, refused.Background, refused.Batch = true, true, false, NoBatch
	return &refused
}

// Watch returns the Request for a request to u whose method is not POST. It starts no work, but its answer may show the usage
// of objects.
func Watch(u *url.URL) Request {
	return Request{Call: Call{Model: ModelOf(u)}, path: u.Path, isRead: true, cost: free}
}

// Inspect is like InspectRequest, but returns all that it has found.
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
		q.Edit, q.gap = (Edit{}), nil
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
	q.Models = slices.DeleteFunc(q.Models, func(name string) bool { return name == q.Model })
	return q, nil
}

// inspectCall is like ReadCall, but returns all that it has found.
func inspectCall(s Style, path string, body []byte, o Options) (Request, error) {
	o = o.withDefaults()
	e, model := findEndpoint(s, path)
	if e == &unknownEndpoint {
		switch o.UnknownPaths {
		case CountUnknown:
		case DenyUnknown:
			return Request{}, &RequestError{Reason: "requests to this path are not forwarded because their cost is unknown", Status: http.StatusForbidden}
		case AllowUnknown:
			e = &unknownFreeEndpoint
		}
	}
	if model == "" && (e == &unknownEndpoint || e == &unknownFreeEndpoint) {
		model = modelBeforeMethod(path)
	}
	skip := 0
	if text := bytes.TrimPrefix(body, []byte(byteOrderMark)); startsObject(text) {
		skip = len(body) - len(text) // some servers skip the mark, and others refuse it
	}
	r := newReader(e, body[skip:], o)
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
	q := Request{Edit: r.bodyEdit(), Models: r.models, ServiceTier: r.serviceTier, cost: e.cost, input: r.input, isSeveral: max(r.choices, r.prompts) > 1}
	q.Call, q.Edit.Skip = r.call, skip
	if e != &unknownFreeEndpoint {
		q.path = path
	}
	if q.Endpoint != Other {
		q.densePrompt = r.prompt.denseTokens()
	}
	if isVector := e.maximum == "" && containsAny(q.Model, "embed", "rerank"); e.cost == promptAndOutput && !isVector { // Amazon has one path for all models
		q.answers, q.unstated, q.statedOutput = r.countAnswers()
	}
	if o.Strict && q.Endpoint != Other {
		r.readStrictly(&q)
	}
	q.Speed, q.Region, q.imageModel = r.speed, r.region, r.imageModel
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
