package billing

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/upstream"
)

// A renamer replaces the requested model's name in each attempt with that of its upstream. The call's
// own request stays as the client sent it.
type renamer struct {
	mc        *modelCall
	requested string         // "" unless the route has such names and the request names a model
	sites     llm.ModelSites // in the body
}

func (n *renamer) begin(mc *modelCall, r *http.Request) {
	if !mc.route.hasOwnNames {
		return
	}
	n.mc, n.requested = mc, cmp.Or(mc.request.Model, describedModel(r))
	mc.shared.Forwarding.Retry.Adapt = n.adapt
}

// describedModel returns the model whose catalog entry r reads, or "".
func describedModel(r *http.Request) string {
	if _, model, _ := strings.Cut(r.URL.Path, "/models/"); r.Method == http.MethodGet && llm.IsMetadata(r.Method, r.URL.Path) {
		return model
	}
	return ""
}

// nameAt returns the name that u gets, or "" if that is the requested one. u may be nil.
func (n *renamer) nameAt(u *upstream.Server) string {
	if n.requested == "" || u == nil {
		return ""
	}
	if own := u.OwnName(n.requested, n.mc.rules.policy.ModelName(n.requested)); own != n.requested {
		return own
	}
	return ""
}

// adapt implements upstream.Options.Adapt.
func (n *renamer) adapt(out *http.Request, to *upstream.Server) {
	own := n.nameAt(to)
	if own == "" {
		return
	}
	llm.RenameModel(out.URL, n.requested, own)
	if edits := n.sites.Edits(own); edits != nil {
		out.Header = out.Header.Clone()
		n.mc.shared.Body.SetBody(out, false, edits...)
	}
}
