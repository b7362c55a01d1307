package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/chaos/launch"
)

const holderLookupBatch = 500

// Holders implements Locator with zero-cost checks. The admin port's lookup also computes heirs,
// which is too slow for thousands of keys.
func (f *processCluster) Holders(ctx context.Context, checks []Check, avoid string) ([]string, error) {
	nodes := f.alive(avoid)
	if len(nodes) == 0 {
		return nil, errors.New("no other node is up")
	}
	conn, err := f.connect(connKey{client: 0, node: nodes[0]}) // over gRPC
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var holders []string
	for some := range slices.Chunk(checks, holderLookupBatch) {
		resp, err := conn.CheckAll(ctx, requestsOf(some))
		if err != nil {
			return nil, err
		}
		for _, one := range resp.Checks {
			holders = append(holders, either(one.Source == "holder", one.Node, ""))
		}
	}
	if len(holders) != len(checks) {
		return nil, fmt.Errorf("%s decided on %d keys, expected %d", nodes[0].Name, len(holders), len(checks))
	}
	return holders, nil
}

// Settled implements Settler by checking for convergence.
func (f *processCluster) Settled(ctx context.Context, frozen []string) error {
	client := &http.Client{Transport: f.transport(2)}
	defer client.CloseIdleConnections()
	nodes := f.alive("")
	all := make([]cluster.Status, len(nodes))
	for i, n := range nodes {
		status, body, err := launch.Get(ctx, client, n.Log.State().Admin, "/status")
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("/status: HTTP status %d", status)
		}
		if err == nil {
			err = json.Unmarshal([]byte(body), &all[i])
		}
		if err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	return launch.CheckConverged(all, frozen)
}
