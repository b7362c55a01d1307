package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A plaintext cluster of the last release adopts a secret and rotates it under load. It serves all checks, forgets no
// bucket, and counts each token once.
func TestSecretRollout(t *testing.T) {
	testtier.Long(t)
	const old, next = "0123456789abcdef0123456789abcdef\n", "fedcba9876543210fedcba9876543210\n"
	options, binary, file := raceOptions(), harness.Build(t), filepath.Join(t.TempDir(), "secret")
	options.Binary = binaryOf(t, lastRelease)
	fleet := harness.Start(t, 3, options)
	drained, load := drain(t, fleet, 200), startLoad(t, fleet)
	for _, step := range []struct{ name, mode, secrets string }{
		{"accept", "accept", old},
		{"use", "use", old},
		{"require", "require", old},
		{"add", "require", old + next},
		{"swap", "require", next + old},
		{"remove", "require", next},
	} {
		if err := os.WriteFile(file, []byte(step.secrets), 0o600); err != nil {
			t.Fatal(err)
		}
		fleet.SetEnv("NORIA_CLUSTER_SECRET_FILE="+file, "NORIA_CLUSTER_SECRET_MODE="+step.mode)
		for _, n := range fleet.Alive() {
			load.use(fleet.Others(n))
			fleet.Use(n.Name, binary)
			fleet.Restart(n, false)
			load.use(fleet.Alive())
			drained.verify(t, fleet, "step "+step.name+" at "+n.Name)
		}
	}
	outsider := harness.Serve(t, "outsider", fleet.Seeds(), nil, "--label", fleet.Label())
	outsider.FindLine(1, "cluster secret or gossip key mismatch")
	load.end(t)
	load.checkSpending(t, fleet)
}
