package policy

import "testing"

// Paths in the file are relative to its directory, which is not hashed. Paths in variables are unchanged.
func TestRelativePaths(t *testing.T) {
	const text = "routes: {r: {upstreams: 'https://a', upstream_tls: {ca: ca.pem, cert: /c.pem, key: ../key.pem}}}\n"
	env := map[string]string{"NORIA_ROUTES_R_UPSTREAM_TLS_CA": "other.pem"}
	for _, c := range []struct {
		file string
		env  map[string]string
		want UpstreamTLS
	}{
		{"/etc/noria/noria.yaml", nil, UpstreamTLS{CA: "/etc/noria/ca.pem", Cert: "/c.pem", Key: "/etc/key.pem"}},
		{"/etc/noria/noria.yaml", env, UpstreamTLS{CA: "other.pem", Cert: "/c.pem", Key: "/etc/key.pem"}},
		{"noria.yaml", nil, UpstreamTLS{CA: "ca.pem", Cert: "/c.pem", Key: "../key.pem"}},
	} {
		p, err := Parse(c.file, []byte(text), c.env)
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Routes[0].UpstreamTLS; got != c.want {
			t.Errorf("files of %s with %v are %+v, want %+v", c.file, c.env, got, c.want)
		}
		if same := p.Hash == mustParse(t, text, nil).Hash; same != (c.env == nil) {
			t.Errorf("%s with %v has the hash of the same text elsewhere: %v", c.file, c.env, same)
		}
	}
}
