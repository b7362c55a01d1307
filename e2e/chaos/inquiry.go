package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/noriapb"
)

// holdersAtOnce is the number of keys in one request for their holders.
const holdersAtOnce = 500

// Holders implements Locator. It sends checks with a cost of 0 and looks at which node decides. The admin port could
// also name the holder of a key, but it computes the heir too, which would take long for thousands of keys.
func (f *fleet) Holders(ctx context.Context, checks []Check, avoid string) ([]string, error) {
	nodes := f.alive(avoid)
	if len(nodes) == 0 {
		return nil, errors.New("no other node is up")
	}
	asker, err := f.connect(caller{client: 0, node: nodes[0]}) // over gRPC
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var holders []string
	for some := range slices.Chunk(checks, holdersAtOnce) {
		request := &noriapb.CheckAllRequest{}
		for _, c := range some {
			request.Checks = append(request.Checks, checkRequest(c))
		}
		answer, err := asker.(*grpcAsker).node.CheckAll(ctx, request)
		if err != nil {
			return nil, err
		}
		for _, one := range answer.GetChecks() {
			holder := ""
			if one.GetSource() == noriapb.Source_SOURCE_HOLDER {
				holder = one.GetNode()
			}
			holders = append(holders, holder)
		}
	}
	if len(holders) != len(checks) {
		return nil, fmt.Errorf("%s decided on %d keys, want %d", nodes[0].name, len(holders), len(checks))
	}
	return holders, nil
}

// Settled implements Settler.
func (f *fleet) Settled(ctx context.Context, frozen []string) error {
	client := f.adminClient()
	defer client.CloseIdleConnections()
	nodes := f.alive("")
	var epochs []string
	held, all := 0, 0
	for _, n := range nodes {
		var s cluster.Status
		if err := getJSON(ctx, client, n, "/status", &s); err != nil {
			return err
		}
		if want := len(nodes) + len(frozen); !s.Ready || len(s.Members) != want {
			return fmt.Errorf("%s is ready: %v, counts %d members of %d", n.name, s.Ready, len(s.Members), want)
		}
		epochs = append(epochs, s.Epoch)
		held += s.Partitions
		all = 0
		for _, m := range s.Members {
			if !slices.Contains(frozen, string(m.ID)) {
				all += m.Partitions
			}
		}
	}
	if len(slices.Compact(epochs)) != 1 {
		return fmt.Errorf("rings differ: epochs %s", strings.Join(epochs, ", "))
	}
	if held != all {
		return fmt.Errorf("%d partitions of %d have a holder", held, all)
	}
	return nil
}

// adminClient returns an HTTP client for admin ports.
func (f *fleet) adminClient() *http.Client { return &http.Client{Transport: f.transport(2)} }

// getJSON requests the given path from a node's admin port, and decodes the JSON response into its last argument.
func getJSON(ctx context.Context, client *http.Client, n *node, path string, to any) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.log.addresses().Admin+path, http.NoBody)
	if err != nil {
		return err
	}
	res, err := client.Do(r)
	if err != nil {
		return fmt.Errorf("%s: %w", n.name, err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(io.LimitReader(res.Body, 16<<20))
	if err != nil {
		return fmt.Errorf("%s: %w", n.name, err)
	}
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: HTTP status %d", n.name, path, res.StatusCode)
	}
	return json.Unmarshal(b, to)
}
