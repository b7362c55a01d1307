package commands

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/gubernatorpb"
)

// migrationArgs returns the serve arguments from the Gubernator migration guide.
func migrationArgs(t *testing.T) []string {
	t.Helper()
	m := regexp.MustCompile(`(?s)# after.*?\nnoria serve (.*?)\n` + "```").FindStringSubmatch(page(t, "docs/tasks/from-gubernator.md"))
	if m == nil {
		t.Fatal("from-gubernator.md does not say how to start a node")
	}
	return strings.Fields(strings.ReplaceAll(m[1], "\\\n", " "))
}

// The documented setup serves Gubernator clients, which use neither TLS nor tokens.
func TestMigratedFromGubernator(t *testing.T) {
	testtier.Realtime(t)
	args := migrationArgs(t)
	var s settings.Settings
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Add(flags, &s)
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	if err := s.Check(); err != nil {
		t.Errorf("a node where the page has it does not start: %v", err)
	}

	dir := t.TempDir()
	if status, _, errs := runCLI(t, nil, "config", "init", "--tls", "--dir", filepath.Join(dir, "secure"),
		"node-2"); status != cli.StatusOK {
		t.Fatal(errs)
	}
	for i := range args {
		if strings.HasPrefix(args[i], "secure/") {
			args[i] = filepath.Join(dir, args[i])
		}
	}
	join := slices.Index(args, "--join")
	args = slices.Delete(args, join, join+2) // no other node runs
	for _, port := range []string{"--grpc", "--api", "--peer", "--gossip"} {
		args[slices.Index(args, port)+1] = "127.0.0.1:0"
	}
	_, ready := serveNode(t, args...)
	conn, err := grpc.NewClient(ready.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	got, err := gubernatorpb.NewV1Client(conn).GetRateLimits(t.Context(), &gubernatorpb.GetRateLimitsReq{
		Requests: []*gubernatorpb.RateLimitReq{{Name: "n", UniqueKey: "k", Hits: 1, Limit: 5, Duration: 60_000}},
	})
	if err != nil || len(got.GetResponses()) != 1 || got.GetResponses()[0].GetRemaining() != 4 {
		t.Errorf("GetRateLimits = %v, %v, want 4 remaining", got, err)
	}
}

func TestGubernatorHealthListsAllPeers(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	first, a := serveNode(t, "--name", "a")
	second, b := serveNode(t, "--name", "b", "--join", a.Gossip)
	for _, r := range []*runningCommand{first, second} {
		r.waitLine(r.err, `"member_count":2,"took_ms"`) // from the message "members changed"
	}
	for _, node := range []readyLine{a, b} {
		want := []string{a.GRPC, b.GRPC}
		var health struct {
			Status           string `json:"status"`
			AdvertiseAddress string `json:"advertise_address"`
			LocalPeers       []struct {
				GRPCAddress string `json:"grpc_address"`
			} `json:"local_peers"`
			RegionPeers []struct{} `json:"region_peers"`
		}
		status, body := fetch(t, "http://"+node.API+"/v1/HealthCheck")
		if err := json.Unmarshal([]byte(body), &health); err != nil || status != http.StatusOK {
			t.Fatalf("HealthCheck: %d %s, %v", status, body, err)
		}
		var peers []string
		for _, p := range health.LocalPeers {
			peers = append(peers, p.GRPCAddress)
		}
		if health.Status != "healthy" || health.AdvertiseAddress != node.GRPC || !slices.Equal(peers, want) || health.RegionPeers == nil {
			t.Errorf("node %s: %+v, want healthy at %s, local peers %v and an empty list of others", node.Node, health, node.GRPC, want)
		}
	}
}
