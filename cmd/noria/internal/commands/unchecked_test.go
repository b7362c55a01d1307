package commands

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/gubernator"
	"github.com/noriahq/noria/transport/noriapb"
)

// Each port counts the requests that it rejects before they reach the limiter.
func TestInvalidRequestsAreCounted(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	r, ready := serveNode(t, "--redis", "127.0.0.1:0")
	for _, path := range []string{"/v1/check", auth.Path + "no-such-route", gubernator.PathGetRateLimits} {
		res, err := http.Post("http://"+ready.API+path, "application/json", strings.NewReader("{"))
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
	}

	conn, err := grpc.NewClient(ready.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := noriapb.NewNoriaClient(conn).Check(t.Context(), &noriapb.CheckRequest{Key: "k", Limit: "no limit"}); err == nil {
		t.Error("a check with an invalid limit succeeds")
	}

	var addrs struct{ Redis string }
	if err := json.Unmarshal([]byte(r.waitLine(r.err, `"msg":"ready"`)), &addrs); err != nil {
		t.Fatal(err)
	}
	redis, err := net.Dial("tcp", addrs.Redis)
	if err != nil {
		t.Fatal(err)
	}
	defer redis.Close()
	fmt.Fprint(redis, "NO.SUCH.COMMAND\r\n")
	if _, err := bufio.NewReader(redis).ReadString('\n'); err != nil {
		t.Fatal(err)
	}

	_, page := fetch(t, "http://"+ready.Admin+"/metrics")
	for _, way := range []string{"http", "auth", "gubernator", "grpc", "redis"} {
		if !regexp.MustCompile(`noria_check_errors_total\{code="\w+",way="` + way + `"\} 1\n`).MatchString(page) {
			t.Errorf("the metrics do not count one error of %s", way)
		}
	}
}
