package auth_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/auth"
)

func TestMissingHeadersAreLoggedOnce(t *testing.T) {
	const (
		login  = `when: 'path == "/login" && method == "POST"'`
		uri    = "limit l sees the path / without a query; configure the proxy to set X-Forwarded-Uri or X-Original-Uri"
		method = "X-Forwarded-Method or X-Original-Method"
		local  = "127.0.0.1"
	)
	synctest.Test(t, func(t *testing.T) {
		node := clustertest.Start(t, "a").Node("a")
		for _, c := range []struct {
			proxy, field  string
			headers, want []string
		}{
			{local, login, []string{"X-Original-URI: /login", "X-Forwarded-Method: POST"}, nil},
			{local, login, []string{"X-Original-URL: http://a.example/login", "X-Original-Method: POST"}, []string{uri}},
			{local, login, []string{"X-Forwarded-Uri: /login"}, []string{method}},
			{local, login, nil, []string{uri, method}},
			{
				"192.0.2.1", login,
				[]string{"X-Forwarded-Method: POST"},
				[]string{"keys and conditions see", uri + ", and add its address to trusted_proxies", method},
			},
			{local, "key: segment.2", nil, []string{uri}},
			{local, "key: query.user", nil, []string{uri}},
			{local, "key: host", nil, []string{"X-Forwarded-Host"}},
			{local, `when: 'cidr("10.0.0.0/8").containsIP(client.ip)'`, nil, []string{"X-Forwarded-For or X-Real-Ip"}},
			{local, "key: client.ip", []string{"X-Real-IP: 192.0.2.7"}, nil},
			{local, `key: header.Path, when: 'header["method"] == "path"'`, nil, nil},
		} {
			var log strings.Builder
			text := fmt.Sprintf("trusted_proxies: [%s]\nlimits: {l: {limit: 100/s, %s}}\nroutes: {web: {limits: [l]}}", c.proxy, c.field)
			h, err := auth.New(auth.Config{Policy: parse(t, text), Limiter: node, Logger: slog.New(slog.NewTextHandler(&log, nil))})
			if err != nil {
				t.Fatal(err)
			}
			for range 2 {
				subRequest(t, h, "GET", "/v1/auth/web", c.headers...)
			}
			fine := strings.Count(log.String(), "level=WARN") == len(c.want)
			for _, want := range c.want {
				fine = fine && strings.Contains(log.String(), want)
			}
			if !fine {
				t.Errorf("%s with %q: the log is %q, want %q", c.field, c.headers, &log, c.want)
			}
		}
	})
}
