package arrows

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

func TestArrows(t *testing.T) {
	found, err := Check(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range found {
		t.Errorf("%v", v)
	}
}

// TestArrows must not pass vacuously.
func TestLayerDirectoriesExist(t *testing.T) {
	for _, r := range layers() {
		if _, err := os.Stat("../../../" + r.dir); err != nil {
			t.Error(err)
		}
	}
}

func TestPlantedViolations(t *testing.T) {
	const own = Module + "/"
	cases := []struct {
		file, source string
		want         string // "" for none
	}{
		{
			"transport/api/a.go", importing("github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"),
			"transport/api/a.go:2: import of github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3: not in transport",
		},
		{"transport/rls/a.go", importing("github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"), ""},
		{"internal/policy/xds/a.go", importing("github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"), ""},
		{
			"internal/gateway/a.go", importing("github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"),
			"internal/gateway/a.go:2: import of github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3: not in internal",
		},
		{
			"internal/policy/descriptors/a.go", importing("google.golang.org/grpc"),
			"internal/policy/descriptors/a.go:2: import of google.golang.org/grpc: not in internal/policy",
		},
		{"bucket/a.go", importing(own + "ring"), "bucket/a.go:2: import of ring: bucket may import nothing of this module"},
		{
			"bucket/a.go", importing(own + "internal/policy"),
			"bucket/a.go:2: import of internal/policy: bucket may import nothing of this module",
		},
		{"bucket/store/a.go", importing(own + "bucket"), ""},
		{"bucket/a.go", importing("github.com/goccy/go-yaml/ast"), "bucket/a.go:2: import of github.com/goccy/go-yaml/ast: not in bucket"},
		{"bucket/a.go", importing("cel.dev/cel-go/cel"), "bucket/a.go:2: import of cel.dev/cel-go/cel: not in bucket"},
		{"bucket/a.go", importing("google.golang.org/grpc/codes"), "bucket/a.go:2: import of google.golang.org/grpc/codes: not in bucket"},
		{"bucket/a.go", importing("time"), ""},
		{"internal/policy/a.go", importing(own + "bucket"), ""},
		{"internal/policy/a.go", importing("cel.dev/cel-go/cel"), ""},
		{"internal/policy/strict/a.go", importing("github.com/goccy/go-yaml/ast"), ""},
		{"internal/policy/a.go", importing("net/http"), "internal/policy/a.go:2: import of net/http: not in internal/policy"},
		{
			"internal/policy/a.go", importing(own + "cluster"),
			"internal/policy/a.go:2: import of cluster: internal/policy may import bucket, internal/httpstatus, internal/modeldate, internal/money, internal/textfile",
		},
		{
			"cluster/internal/core/a.go", importing(own + "internal/policy"),
			"cluster/internal/core/a.go:2: import of internal/policy: cluster may import cluster, bucket, ring",
		},
		{"ring/a.go", importing("cel.dev/cel-go/cel"), "ring/a.go:2: import of cel.dev/cel-go/cel: not in ring"},
		{"ring/a.go", importing(own + "bucket"), "ring/a.go:2: import of bucket: ring may import nothing of this module"},
		{"ring/a.go", importing("github.com/hashicorp/memberlist"), "ring/a.go:2: import of github.com/hashicorp/memberlist: not in ring"},
		{"ring/a.go", importing("github.com/buraksezer/consistent"), ""},
		{"cluster/a.go", importing(own + "ring"), ""},
		{"cluster/a.go", importing("github.com/hashicorp/memberlist"), ""},
		{
			"cluster/gossip/a.go", importing(own + "transport/peerpb"),
			"cluster/gossip/a.go:2: import of transport/peerpb: cluster may import cluster, bucket, ring",
		},
		{
			"internal/gateway/a.go", importing(own + "transport/api"),
			"internal/gateway/a.go:2: import of transport/api: internal may import internal, transport/noriapb, transport/peerpb, cluster, bucket, ring",
		},
		{"internal/chaos/a.go", importing(own + "transport/noriapb"), ""},
		{"internal/chaos/a.go", importing("testing"), "internal/chaos/a.go:2: import of testing: not in internal"},
		{
			"internal/chaos/oracle/a.go", importing(own + "cluster"),
			"internal/chaos/oracle/a.go:2: import of cluster: internal/chaos/oracle may import bucket",
		},
		{"transport/api/a.go", importing(own + "cluster"), ""},
		{"transport/api/a.go", importing(own + "internal/admit"), ""},
		{
			"transport/api/a.go", importing(own + "cmd/noria"),
			"transport/api/a.go:2: import of cmd/noria: transport may import transport, internal, cluster, bucket, ring",
		},
		{
			"transport/noriapb/a.go", importing(own + "cluster"),
			"transport/noriapb/a.go:2: import of cluster: transport/noriapb may import nothing of this module",
		},
		{"transport/api/a.go", importing("flag"), "transport/api/a.go:2: import of flag: only cmd reads flags"},
		{
			"cmd/noria/a.go", importing(own + "e2e/internal/harness"),
			"cmd/noria/a.go:2: import of e2e/internal/harness: cmd may import transport, internal, cluster, bucket, ring",
		},
		{"cmd/noria/a.go", importing(own + "internal/chaos"), ""},
		{
			"e2e/a.go", importing(own + "cmd/noria/deploy"),
			"e2e/a.go:2: import of cmd/noria/deploy: e2e may import transport, internal, cluster, bucket, ring",
		},
		{"cmd/noria/a.go", importing("github.com/spf13/cobra"), ""},
		{"util/a.go", importing(own + "ring"), "util/a.go:2: folder util is in no layer, so nothing says what it may import"},
		{"cluster/a.go", reading("os", "os.Getenv"), "cluster/a.go:3: os.Getenv: only cmd reads arguments and environment"},
		{"cluster/a.go", reading("sys \"os\"", "sys.Args"), "cluster/a.go:3: os.Args: only cmd reads arguments and environment"},
		{"cluster/a.go", reading("os", "os.ReadFile"), ""},
		{"cmd/noria/a.go", reading("os", "os.Args"), ""},
		{"bucket/a_test.go", importing(own + "ring"), ""},
		{"bucket/store/testdata/a.go", importing(own + "ring"), ""},
		{
			"bucket/tagged.go", "//go:build planted\n\n" + importing(own+"ring"),
			"bucket/tagged.go:4: import of ring: bucket may import nothing of this module",
		},
	}
	for _, c := range cases {
		t.Run(c.file+" "+c.want, func(t *testing.T) {
			found, err := Check(fstest.MapFS{c.file: {Data: []byte(c.source)}})
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, v := range found {
				got = append(got, v.String())
			}
			if diff := cmp.Diff(c.want, strings.Join(got, "\n")); diff != "" {
				t.Errorf("Check of\n%s\ndiffers (-want +got):\n%s", c.source, diff)
			}
		})
	}
}

func TestNestedModuleIsSkipped(t *testing.T) {
	found, err := Check(fstest.MapFS{
		"ring/inner/go.mod": {Data: []byte("module inner\n")},
		"ring/inner/a.go":   {Data: []byte(importing(Module + "/bucket"))},
	})
	if err != nil || len(found) > 0 {
		t.Errorf("Check = %v, %v; want nothing", found, err)
	}
}

func importing(path string) string { return fmt.Sprintf("package p\nimport _ %q\n", path) }

func reading(spec, name string) string {
	if spec == "os" {
		spec = `"os"`
	}
	return fmt.Sprintf("package p\nimport %s\nvar _ = %s\n", spec, name)
}
