package install

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The address is added to the machine's loopback interface after the node has started.
const unitConfig = `listen: {http: "192.0.2.1:8080"}
log: {access: /var/log/noria/access.log}
trusted_proxies: []
limits: {ip: {key: client.ip, limit: 100/s}}
routes: {api: {upstreams: ["http://127.0.0.1:8082"], limits: [ip]}}
`

// Under real systemd, the unit restarts a node after every failure. It can log to /var/log, and
// listen on port 443 with the manual's override.
func TestSystemdUnit(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	m := bootSystemd(t)
	m.run(`mkdir /etc/systemd/system/noria.service.d
		printf '[Service]\nStandardOutput=append:/var/noria.out\n' > /etc/systemd/system/noria.service.d/output.conf
		install -m 0755 noria /usr/local/bin/noria
		install -m 0644 noria.sysusers /etc/sysusers.d/noria.conf && systemd-sysusers noria.conf
		install -d -m 0750 -g noria /etc/noria
		install -m 0640 -g noria noria.yaml /etc/noria
		install -m 0644 noria.service /etc/systemd/system
		systemctl daemon-reload && systemctl start --no-block noria`)
	const (
		serves  = `systemctl is-active noria && curl -sf http://192.0.2.1:8080/healthz`
		mainPID = `systemctl show --value -p MainPID noria`
	)

	t.Log("the address appears late, after more starts than systemd allows by default")
	m.await(`[ "$(systemctl show --value -p NRestarts noria)" -gt 5 ]`)
	m.run("ip address add 192.0.2.1/32 dev lo")
	m.await(serves)

	t.Log("a member of the group reads the access log")
	m.await("setpriv --reuid 12345 --regid noria --clear-groups grep /healthz /var/log/noria/access.log")

	// SIGSEGV crashes the Go runtime, and after SIGSTOP the watchdog aborts the node.
	for _, signal := range []string{"SEGV", "KILL", "STOP"} {
		t.Logf("the node gets SIG%s", signal)
		pid := m.run(mainPID)
		m.run(fmt.Sprintf("[ %s -gt 1 ]; kill -%s %[1]s", pid, signal))
		m.await(fmt.Sprintf(`[ "$(%s)" != %s ] && %s`, mainPID, pid, serves))
	}

	t.Log("port 443")
	override := regexp.MustCompile("(?s)```ini\n# (\\S+)\n(.*?)```").FindStringSubmatch(m.read("docs/tasks/operating.md"))
	if override == nil {
		t.Fatal("operating.md has no systemd override")
	}
	m.run(fmt.Sprintf("cat > %s <<'END'\n%sEND\n", override[1], override[2]) +
		"sed -i s/:8080/:443/ /etc/noria/noria.yaml; systemctl daemon-reload && systemctl restart noria")
	m.await("curl -sf http://192.0.2.1:443/healthz")
}

// A systemdMachine is a set of namespaces whose first process is systemd. It has only loopback.
type systemdMachine struct {
	t   *testing.T
	pid string // of systemd, on the host
}

// bootSystemd starts a machine with the files to install in /work. All its processes end with the test.
func bootSystemd(t *testing.T) *systemdMachine {
	t.Helper()
	const namespaces = "unshare --mount --net --uts --ipc --cgroup --pid --kill-child"
	probe := "test -x /usr/lib/systemd/systemd && hash ip curl setpriv nsenter && " + namespaces + " true"
	if out, err := exec.CommandContext(t.Context(), "bash", "-c", probe).CombinedOutput(); err != nil {
		testtier.Missing(t, "the test needs root, namespaces, systemd, iproute2 and curl: %v: %s", err, out)
	}
	m, dir, cgroup := &systemdMachine{t: t}, t.TempDir(), newCgroup(t)
	mustRun(t, "cp", harness.Build(t), filepath.Join(dir, "noria"))
	write(t, filepath.Join(dir, "noria.yaml"), unitConfig)
	for _, name := range []string{"e2e/install/testdata/boot.sh", "cmd/noria/deploy/systemd/noria.service", "cmd/noria/deploy/systemd/noria.sysusers"} {
		write(t, filepath.Join(dir, filepath.Base(name)), m.read(name))
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context())) // outlives the test, for the log
	boot := exec.CommandContext(ctx, "bash", "-ec", `echo $$ > "$0/cgroup.procs"; exec `+namespaces+" bash boot.sh", cgroup)
	boot.Dir, boot.Stderr = dir, t.Output()
	boot.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // if the test is interrupted
	t.Cleanup(func() {
		if t.Failed() && m.pid != "" {
			log, _ := m.command(ctx, "systemctl status noria; tail -n 20 /var/noria.out").CombinedOutput()
			t.Logf("%s", log)
		}
		stop()
		_ = boot.Wait() // it was killed
	})
	if err := boot.Start(); err != nil {
		t.Fatal(err)
	}
	poll(t, "systemd boots", func() bool {
		pid, _ := os.ReadFile(filepath.Join(cgroup, "init.scope", "cgroup.procs")) // systemd creates it
		for field := range strings.FieldsSeq(string(pid)) {
			if name, _ := os.ReadFile("/proc/" + field + "/comm"); string(name) == "systemd\n" {
				m.pid = field
			}
		}
		return m.pid != ""
	})
	m.await("ip link set lo up && systemctl is-active multi-user.target")
	return m
}

// newCgroup creates a version 2 cgroup, to which the machine's systemd is confined.
func newCgroup(t *testing.T) string {
	t.Helper()
	mounts, _ := exec.CommandContext(t.Context(), "findmnt", "-nf", "-t", "cgroup2", "-o", "TARGET").Output()
	if len(mounts) == 0 {
		testtier.Missing(t, "the test needs a cgroup2 mount")
	}
	dir := filepath.Join(strings.TrimSpace(string(mounts)), fmt.Sprint("noria-test-", os.Getpid()))
	if err := os.Mkdir(dir, 0o755); err != nil {
		testtier.Missing(t, "the test needs a writable cgroup2 mount: %v", err)
	}
	t.Cleanup(func() {
		poll(t, "the cgroup is removed", func() bool { // fails until its last process has exited
			return exec.CommandContext(context.WithoutCancel(t.Context()), "find", dir, "-type", "d", "-delete").Run() == nil
		})
	})
	return dir
}

// read returns a file of the repository.
func (m *systemdMachine) read(name string) string {
	m.t.Helper()
	text, err := os.ReadFile(filepath.Join(root(m.t), name))
	if err != nil {
		m.t.Fatal(err)
	}
	return string(text)
}

func (m *systemdMachine) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--target", m.pid, "--all", "/bin/bash", "-ec", "cd /work\n"+script)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin"}
	return cmd
}

// run returns the output of script, which must succeed.
func (m *systemdMachine) run(script string) string {
	m.t.Helper()
	out, err := m.command(m.t.Context(), script).CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s\n%v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// await repeats script until it succeeds.
func (m *systemdMachine) await(script string) {
	m.t.Helper()
	poll(m.t, script, func() bool { return m.command(m.t.Context(), script).Run() == nil })
}

func poll(t *testing.T, what string, done func() bool) {
	t.Helper()
	const limit = harness.Hang + time.Minute // the watchdog takes 30 s
	for deadline := time.Now().Add(limit); !done(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("still waiting after %v: %s", limit, what)
		}
	}
}
