package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/e2e/internal/transcript"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// machineScript is a machine's init process. It isolates the host name and installation
// directories, and fakes systemctl. Its apt stands in for the package, which installs into the
// shared /usr.
const machineScript = `set -e
hostname "$NAME"
cp -a /etc etc
mount --bind etc /etc
for dir in /usr/local/bin /var/lib; do mount -t tmpfs tmpfs $dir; done
mkdir /var/lib/noria
cat > /usr/local/bin/apt <<'END'
#!/bin/sh -e
test "$1 $2" = "install -y"
test -f "$3"
install -m 0755 noria /usr/local/bin/noria
install -D -m 0644 noria.service /etc/systemd/system/noria.service
grep -q '^u noria ' noria.sysusers
echo noria:x:64999: >> /etc/group
install -d -m 0750 -g noria /etc/noria
END
cat > /usr/local/bin/systemctl <<'END'
#!/bin/bash
unit() { sed -n "s/^$1=-\?//p" /etc/systemd/system/noria.service; }
case $1 in
enable) env $(cat "$(unit EnvironmentFile)") $(unit ExecStart) > /var/lib/noria.log 2>&1 & echo $! > /var/lib/noria.pid ;;
disable) kill "$(cat /var/lib/noria.pid)" ;;
esac
END
chmod +x /usr/local/bin/*
touch up
sleep 600 & wait`

// apiScript is the API. It responds with the caller's ID.
const apiScript = `from http.server import *
class API(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.headers.get("X-Caller-Id", "").encode())
ThreadingHTTPServer(("10.0.0.100", 9000), API).serve_forever()`

// A machine is a set of namespaces in which a test runs commands.
type machine struct {
	ip, dir string
	init    *exec.Cmd
}

func (m *machine) command(script string) *exec.Cmd {
	pid := m.init.Process.Pid
	cmd := exec.Command("nsenter", "-t", fmt.Sprint(pid),
		"-n", "-m", "-u", fmt.Sprintf("--pid=/proc/%d/ns/pid_for_children", pid), "--wd="+m.dir, "bash", "-ec", script)
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=" + m.dir, "IP=" + m.ip}
	return cmd
}

func (m *machine) mustRun(t *testing.T, script string) {
	t.Helper()
	if out, err := m.command(script).CombinedOutput(); err != nil {
		t.Fatalf("on %s: %s\n%v: %s", m.ip, script, err, out)
	}
}

func requireMachines(t *testing.T) {
	t.Helper()
	requireCurl(t)
	if out, err := exec.Command("unshare", "--net", "--mount", "--uts", "--pid", "--fork", "sh", "-c",
		"openssl version; python3 -V").CombinedOutput(); err != nil {
		testtier.Missing(t, "the test needs root, namespaces, openssl and python3: %v: %s", err, out)
	}
}

// startMachine starts a machine without a network. All its processes end with the test.
func startMachine(t *testing.T, ip string) *machine {
	t.Helper()
	m := &machine{ip: ip, dir: t.TempDir()}
	m.init = exec.Command("unshare", "--net", "--mount", "--uts", "--pid", "--kill-child", "bash", "-c", machineScript)
	m.init.Dir, m.init.Env = m.dir, append(os.Environ(), "NAME=vm-"+strings.ReplaceAll(ip, ".", "-"))
	m.init.Stderr = t.Output()
	if err := m.init.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := m.command("cat /var/lib/noria.log").Output()
			t.Logf("log of %s:\n%s", ip, log)
		}
		_ = m.init.Process.Kill()
		_ = m.init.Wait() // it was killed
	})
	for deadline := time.Now().Add(harness.Hang); ; time.Sleep(50 * time.Millisecond) {
		if _, err := os.Stat(filepath.Join(m.dir, "up")); err == nil {
			return m
		} else if time.Now().After(deadline) {
			t.Fatalf("machine %s does not start: %v", ip, err)
		}
	}
}

// A reader who follows the page on four machines gets one limit across three gateways, and can
// change the policy and the members.
func TestAPIGatewayPage(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	requireMachines(t)
	page, err := os.ReadFile("../docs/tasks/api-gateway.md")
	if err != nil {
		t.Fatal(err)
	}
	workstation, machines := startNetwork(t, transcript.Files(string(page))["noria.yaml"])
	var install string
	for _, block := range regexp.MustCompile("(?s)```sh\n# on ([^\n]+)\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		script, want, _ := strings.Cut(block[2], "#> ")
		for name := range strings.SplitSeq(block[1], ", ") {
			m := machines[name]
			if strings.HasPrefix(script, "apt ") {
				install = script
				m.mustRun(t, "cp "+workstation.dir+"/{cluster.secret,noria*} .")
			} else if name == "10.0.0.4" {
				machines["10.0.0.1"].mustRun(t, "cp /etc/noria/noria.yaml "+workstation.dir)
				m.mustRun(t, "cp "+workstation.dir+"/{cluster.secret,noria*} .\n"+install)
			}
			m.expect(t, script, strings.TrimSpace(want))
		}
	}
	first := machines["10.0.0.1"]
	first.expect(t, `curl -s -w ' %header{x-ratelimit-limit} %{http_code}' -H "Authorization: Bearer $(cat ann.key)" `+
		`-H 'X-Caller-Id: bob' http://10.0.0.4:8080/orders`, "ann 100 200")
	first.expect(t, `curl -sL -o /dev/null -w '%{http_code}' http://127.0.0.1:8082/console`, "200") // the far end of the SSH tunnel
}

// startNetwork connects four machines to a workstation, which also runs the API and has the files to install.
func startNetwork(t *testing.T, config string) (workstation *machine, all map[string]*machine) {
	t.Helper()
	workstation = startMachine(t, "10.0.0.100")
	units, err := filepath.Abs("../cmd/noria/deploy/systemd")
	if err == nil {
		err = os.WriteFile(filepath.Join(workstation.dir, "noria.yaml"), []byte(config), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	workstation.mustRun(t, fmt.Sprintf(`cp %q/* . && cp %q noria && touch noria_1.0.0_linux_amd64.deb
		ip link set lo up; ip link add lan type bridge; ip addr add $IP/24 dev lan; ip link set lan up`, units, harness.Build(t)))
	all = map[string]*machine{"your workstation": workstation}
	for n := 1; n <= 4; n++ {
		m := startMachine(t, fmt.Sprint("10.0.0.", n))
		all[m.ip] = m
		link := exec.Command("ip", "link", "add", fmt.Sprint("vm", n), "netns", fmt.Sprint(workstation.init.Process.Pid),
			"type", "veth", "peer", "name", "eth0", "netns", fmt.Sprint(m.init.Process.Pid))
		if out, err := link.CombinedOutput(); err != nil {
			t.Fatalf("connect %s: %v: %s", m.ip, err, out)
		}
		workstation.mustRun(t, fmt.Sprintf("ip link set vm%d master lan up", n))
		m.mustRun(t, "ip link set lo up; ip addr add $IP/24 dev eth0; ip link set eth0 up")
	}
	workstation.mustRun(t, "python3 -c '"+apiScript+"' > /dev/null 2>&1 &")
	workstation.expect(t, "curl -sf http://$IP:9000/orders && echo up", "up")
	return workstation, all
}

// expect requires script to print want on m. It retries read-only commands.
func (m *machine) expect(t *testing.T, script, want string) {
	t.Helper()
	canRepeat := strings.HasPrefix(script, "noria ") || strings.HasPrefix(script, "curl -sf ")
	for deadline := time.Now().Add(harness.Hang); ; time.Sleep(200 * time.Millisecond) {
		out, err := m.command(script).CombinedOutput()
		if err == nil && (want == "" || transcript.Command{Output: []string{want}}.Match(strings.TrimSpace(string(out)))) {
			return
		}
		if !canRepeat || time.Now().After(deadline) {
			t.Fatalf("on %s: %s\nprints %q, %v; want %q", m.ip, script, out, err, want)
		}
	}
}
