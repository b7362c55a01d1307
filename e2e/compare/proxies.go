package main

import (
	"cmp"
	"context"
	"net"
	"strings"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// A proxy is another project's reverse proxy. In config and args, $HOST, $PORT, $UPSTREAM, $DIR and
// $CONFIG are replaced.
type proxy struct {
	name, limiter string
	program       string
	versionArg    string
	args          string
	file, config  string
}

// proxies limit each X-Api-Key to 1,000 requests per minute, reuse upstream connections, use all
// cores, and log no requests, like Noria.
func proxies() []proxy {
	return []proxy{{
		name: "Traefik", limiter: "`rateLimit`", program: "traefik", versionArg: "version", file: "traefik-routes.yaml",
		args: "--global.checknewversion=false --global.sendanonymoususage=false " +
			"--entrypoints.api.address=$HOST:$PORT --providers.file.filename=$CONFIG",
		config: `http:
  routers:
    api: {rule: 'PathPrefix("/")', middlewares: [per-key], service: api}
  middlewares:
    per-key:
      rateLimit: {average: 1000, period: 1m, burst: 1000, sourceCriterion: {requestHeaderName: X-Api-Key}}
  services:
    api:
      loadBalancer: {servers: [url: "http://$UPSTREAM"]}
`,
	}, {
		name: "Caddy", program: "caddy", versionArg: "version", file: "Caddyfile", args: "run --config $CONFIG --adapter caddyfile",
		config: `{
	admin off
	auto_https off
}
:$PORT {
	bind $HOST
	reverse_proxy $UPSTREAM {
		transport http {
			keepalive_idle_conns_per_host 256
		}
	}
}
`,
	}, {
		name: "HAProxy", limiter: "stick table", program: "haproxy", versionArg: "-v", file: "haproxy.cfg", args: "-db -f $CONFIG",
		config: `global
	maxconn 400
listen api
	mode http
	bind $HOST:$PORT
	timeout connect 10s
	timeout client 5m
	timeout server 5m
	option forwardfor
	stick-table type string len 32 size 100k expire 1m store http_req_rate(1m)
	http-request track-sc0 req.hdr(X-Api-Key)
	http-request deny deny_status 429 if { sc_http_req_rate(0) gt 1000 }
	server api $UPSTREAM
`,
	}, {
		name: "nginx", limiter: "`limit_req`", program: "nginx", versionArg: "-v", file: "nginx.conf", args: "-e stderr -p $DIR -c $CONFIG",
		config: `daemon off;
pid nginx.pid;
worker_processes auto;
events {}
http {
	access_log off;
	client_body_temp_path nginx; proxy_temp_path nginx; fastcgi_temp_path nginx; uwsgi_temp_path nginx; scgi_temp_path nginx;
	keepalive_requests 10000000;
	limit_req_zone $http_x_api_key zone=per_key:10m rate=1000r/m;
	upstream api { server $UPSTREAM; keepalive 256; keepalive_requests 10000000; }
	server {
		listen $HOST:$PORT reuseport;
		location / {
			limit_req zone=per_key burst=1000 nodelay;
			limit_req_status 429;
			proxy_pass http://api;
			proxy_http_version 1.1;
			proxy_set_header Connection "";
			proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
		}
	}
}
`,
	}}
}

// startProxy starts p in front of upstream. The process may not be listening yet.
func (c *comparison) startProxy(ctx context.Context, p proxy, upstream string) (*candidate, error) {
	addrs, err := launch.FreeAddrs(1)
	if err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(addrs[0])
	fill := strings.NewReplacer("$HOST", host, "$PORT", port, "$UPSTREAM", upstream, "$DIR", c.dir, "$CONFIG", c.path(p.file))
	if _, err := c.writeFile(p.file, fill.Replace(p.config)); err != nil {
		return nil, err
	}
	args := strings.Fields(p.args)
	for i := range args {
		args[i] = fill.Replace(args[i])
	}
	server, err := c.start([]string{"XDG_CONFIG_HOME=" + c.dir, "XDG_DATA_HOME=" + c.dir}, p.program, args...) // for Caddy's files
	name := p.name + " " + versionOf(ctx, p.program, p.versionArg) + ", " + cmp.Or(p.limiter, "no limiter")
	return &candidate{name: name, addrs: addrs, servers: []*process{server}}, err
}
