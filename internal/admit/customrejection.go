package admit

import (
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// WriteCustomRejection responds with one of custom's bodies if a limit has denied r, and reports whether it did.
func WriteCustomRejection(w http.ResponseWriter, r *http.Request, custom policy.Rejection, p *problem.Problem) bool {
	if p.Status != http.StatusTooManyRequests && (p.Status != http.StatusForbidden || p.DeniedBy == "") {
		return false
	}
	d := policy.Denial{Limit: p.DeniedBy, Amount: p.Limit, Message: p.Help, Status: p.Status}
	if p.After != bucket.Never {
		d.RetryAfter = p.After
	}
	var mediaType, body string
	switch {
	case custom.HTML != "" && prefersHTML(r.Header.Get("Accept")):
		mediaType, body = "text/html; charset=utf-8", custom.RenderHTML(d)
	case custom.JSON != "":
		mediaType, body = "application/json", custom.RenderJSON(d)
	default:
		return false
	}
	h := w.Header()
	p.SetHeaders(h)
	h.Set("Content-Type", mediaType)
	h.Set("Content-Length", strconv.Itoa(len(body)))
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(p.Status)
	if r.Method != http.MethodHead {
		_, _ = io.WriteString(w, body) // an error means that the client is gone
	}
	return true
}

// prefersHTML reports whether an Accept header names HTML, with at least the weight that it gives JSON.
func prefersHTML(accept string) bool {
	var html, json float64
	for item := range strings.SplitSeq(accept, ",") {
		mediaType, params, _ := mime.ParseMediaType(item)
		weight, err := strconv.ParseFloat(params["q"], 64)
		if err != nil {
			weight = 1
		}
		switch mediaType {
		case "text/html":
			html = weight
		case "application/json":
			json = weight
		}
	}
	return html > 0 && html >= json
}
