package e2e

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Both setups of the security page form a cluster across machines, on the addresses that it shows.
func TestSecurityPageFormsCluster(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireMachines(t)
	onSecond := strings.NewReplacer("10.0.0.1", "10.0.0.2", "10.0.0.2", "10.0.0.1", "a.yaml", "b.yaml")
	for block, status := range map[string]string{
		"--secret-file": "noria status",
		"config init":   "noria status --secure secure --node $IP:8081",
	} {
		t.Run(block, func(t *testing.T) {
			prepare, serve, _ := strings.Cut(codeBlock(t, "reference/security.md", block), "\n")
			workstation, machines := startNetwork(t, "")
			workstation.mustRun(t, "cp noria /usr/local/bin; mkdir files; cd files\n"+prepare)
			for ip, command := range map[string]string{"10.0.0.1": serve, "10.0.0.2": onSecond.Replace(serve)} {
				machines[ip].mustRun(t, "cp "+workstation.dir+"/noria /usr/local/bin; cp -a "+workstation.dir+"/files/* .")
				machines[ip].mustRun(t, command+" > /var/lib/noria.log 2>&1 &")
			}
			machines["10.0.0.1"].expect(t, status+" | head -1", "... ready, one of 2 ...")
		})
	}
}
