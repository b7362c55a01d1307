package chaos

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
)

func TestServiceStatuses(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.URL.Path[1:])
		w.WriteHeader(status)
	}))
	defer server.Close()
	_, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	for _, c := range []struct {
		status, admitted int
		want             string
	}{
		{200, 0, "allowed"},
		{401, 0, "pass --admitted-status 401"},
		{401, 401, "allowed"},
		{403, 403, "allowed"},
		{404, 401, "HTTP 404"},
		{429, 401, "denied"},
		{200, 500, "expected 400 to 499"},
	} {
		client, err := newServiceClient(ServiceConfig{URL: "http://127.0.0.1:{port}/" + strconv.Itoa(c.status), AdmittedStatus: c.admitted})
		var answer Answer
		if err == nil {
			answer, err = client.send(t.Context(), port, "probe")
			client.close()
		}
		got := either(answer.Allowed, "allowed", "denied")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("status %d with %d admitted: %s, want %s", c.status, c.admitted, got, c.want)
		}
	}
}
