package rules

import (
	"fmt"
	"net/http"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admin/admintoken"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/transport/middleware"
)

// Admin returns a handler for the commands "noria usage", "noria limits" and "noria api-keys",
// whose changes apply at every node. Mount it outside the middleware, under a prefix of its own:
//
//	mux.Handle("/policy/", http.StripPrefix("/policy", admin))
//
// Every request needs token, as a bearer token or as the password of HTTP Basic, so use HTTPS or a
// private port. The history records changes as made by "admin". The error wraps
// middleware.ErrConfig unless token has 16 to 512 letters, digits and -._~+/= characters, apart
// from surrounding white space. Without an embedded node, as after a failed noria.Start, the
// handler responds with 503.
func (r *Rules) Admin(token string) (http.Handler, error) {
	token, err := admintoken.Parse(token)
	if err != nil {
		return nil, fmt.Errorf("%w: the admin token %w", middleware.ErrConfig, err)
	}
	return admintoken.Rooted(admintoken.Require(token, r.adminRoutes())), nil
}

func (r *Rules) adminRoutes() http.Handler {
	if r.callers == nil {
		return http.HandlerFunc(problem.Of(fmt.Errorf("%w: this process has no node", cluster.ErrNotReady)).Write)
	}
	mux := http.NewServeMux()
	admin := func(*http.Request) callers.Sender { return callers.Sender{Name: "admin", Reads: true, Changes: true} }
	logFault := func(in *http.Request, err error) {
		r.log.Error("admin request failed", "path", in.URL.Path, "err", err)
	}
	for _, route := range r.callers.Routes(admin, logFault) {
		mux.Handle(route.Method+" "+route.Path, route.Handler)
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, in *http.Request) {
		problem.NoRoute(fmt.Sprintf("Rules.Admin does not serve %s %.100q. If that path includes your prefix, mount the handler with "+
			"http.StripPrefix. For the cluster's status, use the prefix of noriaadmin", in.Method, in.URL.Path)).Write(w, in)
	})
	return mux
}
