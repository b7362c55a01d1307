package noria_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/transport/noria"
)

// Tenants share a model server with 16 slots and 60,000 tokens per minute.
func ExampleScheduler() {
	ctx := context.Background()
	fleet, err := noria.Start(ctx, noria.Config{Listen: "127.0.0.1:0", Node: cluster.Config{Label: "workers"}})
	if err != nil {
		log.Fatal(err)
	}
	defer fleet.Close()
	gpu := fleet.NamedScheduler("gpu", "concurrency 16", "60000/m")
	call := noria.Call{Tenant: "acme", Weight: 3, Costs: []int64{1, 800}}
	err = gpu.Run(ctx, call, func(_ context.Context, t *noria.Turn) error {
		fmt.Println("generating")
		t.Used(1, 120) // refunds 680 tokens
		return nil
	})
	fmt.Println(err)
	// Output:
	// generating
	// <nil>
}

// Workers share a third party's limit, learn it from response headers, and back off together.
func ExampleScheduler_RoundTripper() {
	fleet, err := noria.Start(context.Background(), noria.Config{Listen: "127.0.0.1:0", Node: cluster.Config{Label: "workers"}})
	if err != nil {
		log.Fatal(err)
	}
	defer fleet.Close()
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "60")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer api.Close()

	crm, err := fleet.NewScheduler(noria.SchedulerConfig{
		Name:    "crm",
		Limits:  []noria.SchedulerLimit{{Limit: bucket.MustParseLimit("600/m burst 10"), Learn: "requests"}},
		MaxWait: 20 * time.Second,
	})
	if err != nil {
		log.Fatal(err)
	}
	client := &http.Client{Transport: crm.RoundTripper(nil, nil)}
	for range 2 {
		res, err := client.Get(api.URL)
		if rejected, ok := errors.AsType[*schedule.RejectedError](err); ok {
			fmt.Println("not sent:", rejected.Reason)
			continue
		}
		if err != nil {
			log.Fatal(err)
		}
		res.Body.Close()
		fmt.Println(res.Status)
	}
	// Output:
	// 429 Too Many Requests
	// not sent: paused
}
