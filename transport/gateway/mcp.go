package gateway

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/internal/upstream"
	"github.com/noriahq/noria/transport/gateway/mcp"
	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// readMessages reads the messages of r on routes of kind mcp. It does not change the body. It reports whether the
// request may go on. If not, it has answered the request.
func (x *exchange) readMessages(w http.ResponseWriter, r *http.Request) bool {
	if x.site.route.Kind != policy.MCP {
		return true
	}
	x.followSession(r)
	read := func(body []byte) (err error) {
		if x.carried, err = mcp.Read(r, body); err == nil {
			x.readLinks(r, body)
		}
		return err
	}
	var err error
	if r.Method == http.MethodPost {
		if !x.readBody(w, r) {
			return false
		}
		err = x.payload.inspect(r.Context(), x.memoryToRead(r), read)
		x.payload.setBody(r, false)
	} else {
		err = read(nil)
	}
	if err != nil {
		f := badCall(err.Error())
		if errors.Is(err, errNoRoom) {
			f = noRoom()
		}
		if wrong := (*mcp.Error)(nil); errors.As(err, &wrong) {
			f.Status, f.code = wrong.Status, wrong.Code
		}
		x.refuse(w, r, f)
		return false
	}
	x.followLinks(r.Context())
	return true
}

// joinsEarlier reports whether one of the earlier limits has the key of l, from an earlier message of the same batch. If so,
// joinsEarlier adds the cost of another call to it.
func (x *exchange) joinsEarlier(earlier []verdict.Limit, l *verdict.Limit) bool {
	if len(x.carried.Messages) < 2 {
		return false
	}
	for i := range earlier {
		if a := &earlier[i].Request; a.Key == l.Request.Key {
			if l.Unit != verdict.Bytes { // the bytes of the whole request are counted already
				a.Cost++
			}
			return true
		}
	}
	return false
}

// maxSilence is the maximum pause of the stream that a client of an MCP server opens by GET or by subscriptions/listen. It
// equals the maximum of idle_timeout. Some clients stop reconnecting after the stream was interrupted twice.
const maxSilence = 24 * time.Hour

// maxPause returns the maximum pause of the answer to r.
func (x *exchange) maxPause(r *http.Request) time.Duration {
	listens := len(x.carried.Messages) == 1 && x.carried.Messages[0].Method == "subscriptions/listen"
	if listens || x.site.route.Kind == policy.MCP && r.Method == http.MethodGet {
		return maxSilence
	}
	return x.site.route.IdleTimeout
}

// refuseMessages answers r with f in the form that clients of the Model Context Protocol read.
func (x *exchange) refuseMessages(w http.ResponseWriter, r *http.Request, f refusal) {
	if f.RetryAfterMS == nil && f.After > 0 {
		f.RetryAfterMS = new(describe.Milliseconds(f.After))
	}
	f.SetHeaders(w.Header())
	x.referToLogin(w.Header(), r)
	mcp.WriteRefusal(w, r, x.carried, mcp.Refusal{
		Status: f.Status, Code: f.code, Message: f.Message(), Data: f.Problem,
		Limited: f.DeniedBy != "" || f.Status == http.StatusTooManyRequests || f.Status == http.StatusServiceUnavailable,
	})
}

// sessionHeader has the ID of a session of the Model Context Protocol. The server chooses the ID, and only that server
// knows the session.
const sessionHeader = "Mcp-Session-Id"

// If a route has several upstreams, the gateway puts a label of the upstream before the IDs of its sessions. So any node can
// send a request to the upstream that has its session, and no node has to store sessions.

// sessionLabel returns the prefix of the IDs of u's sessions. Its 24 bits distinguish the upstreams of a route, but are too
// few to reveal the upstream's address.
func sessionLabel(u *upstream.Server) string {
	sum := sha256.Sum256([]byte(u.URL.String()))
	return base64.RawURLEncoding.EncodeToString(sum[:3]) + "."
}

// followSession makes r go to the upstream that has its session, and restores the ID that this upstream knows. If the
// upstream is gone, any other upstream may get the request. That one answers with a 404, and the client starts a new session.
func (x *exchange) followSession(r *http.Request) {
	id := r.Header.Get(sessionHeader)
	if x.mcp.session = id; id == "" {
		return
	}
	for i, u := range x.site.pool.Servers() {
		if own, ok := strings.CutPrefix(id, sessionLabel(u)); ok {
			r.Header.Set(sessionHeader, own)
			x.upstream.Pin(x.site.pool, i)
			return
		}
	}
}

// labelSession adds the upstream's label to the session ID in h, the headers of an answer, so that followSession can
// find the upstream.
func (x *exchange) labelSession(h http.Header) {
	if id := h.Get(sessionHeader); id != "" && x.site.route.Kind == policy.MCP && x.upstream.Server() != nil && len(x.site.pool.Servers()) > 1 {
		h.Set(sessionHeader, sessionLabel(x.upstream.Server())+id)
	}
}
