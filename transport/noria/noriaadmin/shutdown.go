package noriaadmin

import (
	"context"
	"net/http"
	"sync"
)

// untilShutdown cancels the requests of next when their server shuts down. Otherwise an open console would block
// http.Server.Shutdown, and the service could be killed before its handoff.
func untilShutdown(next http.Handler) http.HandlerFunc {
	var servers sync.Map // each running *http.Server, with a channel that its Shutdown closes
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		if server, ok := ctx.Value(http.ServerContextKey).(*http.Server); ok {
			entry, known := servers.LoadOrStore(server, make(chan struct{}))
			stopping := entry.(chan struct{})
			if !known {
				server.RegisterOnShutdown(sync.OnceFunc(func() {
					close(stopping)
					servers.Delete(server)
				}))
			}
			go func() {
				select {
				case <-stopping:
					cancel()
				case <-ctx.Done():
				}
			}()
		}
		next.ServeHTTP(w, r.WithContext(ctx))
	}
}
