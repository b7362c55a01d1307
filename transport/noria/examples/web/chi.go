package web

import (
	"fmt"
	"net/http"

	"github.com/go-chi/chi/v5"
)

// Chi adds the service to router, which accepts net/http middleware. With, and Use in a Group, run
// after routing. A router's own Use runs before it, where path values and the pattern are incomplete.
func Chi(router chi.Router, all, searches Middleware) {
	router.With(all).Get("/orders/{id}", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "order", r.PathValue("id"))
	})
	router.With(searches).Get("/shops/{shop}/search", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "offers of", r.PathValue("shop"))
	})
}
