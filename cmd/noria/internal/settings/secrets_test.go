package settings

import (
	"slices"
	"testing"

	"github.com/noriahq/noria/internal/policy"
)

func TestSecretFilesOfPolicy(t *testing.T) {
	p, err := policy.Parse("noria.yaml", []byte(`
webhook: {url: https://hook.example, secret: {file: hook}}
routes: {r: {upstream_key: {file: route}, upstreams: [{url: http://a, key: {file: own}}]}}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := SecretFiles(&Settings{Policy: p}, ""), []string{"hook", "own", "route"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
