package rules_test

import (
	"context"
	"log"
	"net/http"
	"os"

	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
	"github.com/noriahq/noria/transport/noria"
)

// A service takes its limits from a policy file, and serves "noria usage" and "noria api-keys".
func ExampleOpen() {
	ctx := context.Background()
	fleet, err := noria.Start(ctx, noria.Config{Label: "shop"})
	defer func() { _ = fleet.Close() }() // required even if Start fails
	if err != nil {
		log.Print(err)
		return
	}
	r, err := rules.Open(ctx, fleet, "noria.yaml")
	if err != nil {
		log.Print(err)
		return
	}
	limit, err := middleware.HTTP(middleware.Config{Checker: fleet}, r.StrictLimits)
	if err != nil {
		log.Print(err)
		return
	}
	admin, err := r.Admin(os.Getenv("ADMIN_TOKEN"))
	if err != nil {
		log.Print(err)
		return
	}
	mux := http.NewServeMux()
	mux.Handle("/policy/", http.StripPrefix("/policy", admin))
	mux.Handle("/", limit(http.DefaultServeMux))
	log.Print(http.ListenAndServe("127.0.0.1:8000", mux))
}
