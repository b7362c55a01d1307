package check

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// A localPod runs a pod's container as a local process on loopback. Its volumes are below root.
type localPod struct {
	t         *testing.T
	root      string
	args, env []string
}

// mount writes the ConfigMaps and Secrets of set that spec mounts, and resolves the container's
// arguments and variables.
func mount(t *testing.T, set *manifests, spec corev1.PodSpec, name string) *localPod {
	t.Helper()
	p, c := &localPod{t: t, root: t.TempDir()}, spec.Containers[0]
	for _, m := range c.VolumeMounts {
		for _, v := range spec.Volumes {
			if v.Name == m.Name {
				for file, b := range set.contents(v) {
					writeFile(t, filepath.Join(p.root, m.MountPath, file), b)
				}
			}
		}
	}
	local := strings.NewReplacer("$(POD_NAME)", name,
		"$(POD_NAMESPACE)", "default", "$(POD_IP)", "127.0.0.1", "/etc/noria", p.root+"/etc/noria")
	for _, a := range c.Args {
		p.args = append(p.args, local.Replace(a))
	}
	for _, e := range c.Env {
		if e.Name == "NORIA_NODE_FAILURE_DOMAIN" {
			e.Value = "host-of-" + name
		}
		p.env = append(p.env, e.Name+"="+local.Replace(e.Value))
	}
	return p
}

// contents returns the files of a volume.
func (m *manifests) contents(v corev1.Volume) map[string][]byte {
	var config, secret string
	switch {
	case v.ConfigMap != nil:
		config = v.ConfigMap.Name
	case v.Secret != nil:
		secret = v.Secret.SecretName
	case v.Projected != nil:
		config, secret = v.Projected.Sources[0].ConfigMap.Name, v.Projected.Sources[1].Secret.Name
	}
	files := map[string][]byte{}
	for _, c := range m.configs {
		for name, text := range c.Data {
			if c.Name == config {
				files[name] = []byte(text)
			}
		}
	}
	for _, s := range m.secrets {
		for name, b := range s.Data {
			if s.Name == secret {
				files[name] = b
			}
		}
	}
	return files
}

func writeFile(t *testing.T, path string, b []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// serve starts the pod's node on free ports. It joins seed, unless that is empty.
func (p *localPod) serve(seed string) node {
	var args []string
	for _, a := range p.args {
		name, value, _ := strings.Cut(a, "=")
		switch {
		case name == "--advertise-gossip", name == "--drain-delay", name == "--join" && seed == "":
			continue
		case name == "--join":
			a = name + "=" + seed
		case strings.HasPrefix(value, "0.0.0.0:"):
			a = name + "=127.0.0.1:0"
		}
		args = append(args, a)
	}
	n := start(p.t, p.env, append(args, "--members-dir=off")...)
	for i := range p.env {
		p.env[i] = strings.Replace(p.env[i], "127.0.0.1:8082", n.Admin, 1)
	}
	return n
}

// exec runs noria in the pod's environment, like kubectl exec.
func (p *localPod) exec(args ...string) (string, error) {
	cmd := exec.CommandContext(p.t.Context(), noria, args...)
	cmd.Env = p.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

const budgetValues = `
gateway: {enabled: true}
state: {enabled: false}
extraArgs: [--max-keys, "1000"]
files: {prices.yaml: "demo: {input: 20, output: 100, max_output: 4096}"}
secretFiles: {openai.key: sk-example}
config: |
  identities: {keys: {}, anonymous: deny}
  prices: {file: prices.yaml}
  limits: {all: {unit: usd, limit: quota 20 per day}}
  routes:
    openai: {kind: openai, upstreams: ["http://127.0.0.1:9"], upstream_key: {file: openai.key}, limits: [all], llm: {reserve: strict}}
`

// The hook fails for whatever would keep a node from starting, and reads only its own copy of the configuration.
func TestConfigCheck(t *testing.T) {
	for _, c := range []struct{ old, new, problem string }{
		{"", "", ""},
		{"per day", "per dya", "dya"},
		{"input:", "inptu:", "inptu"},
		{"{openai.key:", "{other.key:", "openai.key"},
		{"--max-keys", "--max-kyes", "--max-kyes"},
		{"state: {enabled: false}", "", "state.enabled"},
		{"enabled: false", "enabled: null", "state.enabled"},
		{"enabled: false", "enabled: true", ""},
		{"identities: {keys: {}, anonymous: deny}", "", "can use the credential"},
	} {
		expectHook(t, strings.Replace(budgetValues, c.old, c.new, 1), c.problem)
	}
}

// The pods listen beyond loopback, so the hook requires trusted proxies for a limit by address.
func TestConfigCheckRequiresTrustedProxies(t *testing.T) {
	const (
		gateway = "gateway: {enabled: true}\n"
		limit   = "config: |\n  limits: {ip: {key: client.ip, limit: 1/s}}\n"
		proxied = gateway + limit + "  routes: {web: {upstreams: [http://orders], limits: [ip]}}\n"
		auth    = limit + "  routes: {web: {limits: [ip]}}\n"
	)
	for values, problem := range map[string]string{
		proxied:                                  "trusted_proxies: []",
		proxied + "  trusted_proxies: []":        "",
		auth:                                     "trusted_proxies: []",
		auth + "  trusted_proxies: [10.0.0.0/8]": "",

		gateway + "extraArgs: [--upstream, http://orders]":                           "--trusted-proxies none",
		gateway + "extraEnv: [{name: NORIA_GATEWAY_UPSTREAM, value: http://orders}]": "--trusted-proxies none",
		gateway + "extraArgs: [--upstream=http://orders, --trusted-proxies=none]":    "",
	} {
		expectHook(t, values, problem)
	}
}

// expectHook runs the configuration check of a release. It must fail with problem, or pass if that is "".
func expectHook(t *testing.T, values, problem string) {
	t.Helper()
	set := release(t, values, fakeCluster{namespace: "default"})
	if len(set.jobs) != 1 {
		t.Fatalf("%s\nhas %d Jobs, want the configuration check", values, len(set.jobs))
	}
	for _, config := range set.configs {
		if !strings.Contains(config.Annotations["helm.sh/hook"], "pre-upgrade") {
			clear(config.Data)
		}
	}
	pod := mount(t, set, set.jobs[0].Spec.Template.Spec, "noria-0")
	if out, err := pod.exec(pod.args...); (err == nil) != (problem == "") || !strings.Contains(out, problem) {
		t.Errorf("%s\nthe check gives %v: %s\nwant the problem %q", values, err, out, problem)
	}
}

// noria status in any pod shows a file that one pod rejected, until the file is fixed.
func TestRejectedReload(t *testing.T) {
	set := release(t, budgetValues, fakeCluster{namespace: "default"})
	spec := set.stateful.Spec.Template.Spec
	broken, other := mount(t, set, spec, "noria-0"), mount(t, set, spec, "noria-1")
	other.serve(broken.serve("").Gossip)
	await := func(text string) {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; time.Sleep(200 * time.Millisecond) {
			out, err := other.exec("status")
			if strings.Contains(out, text) {
				return
			}
			if time.Now().After(end) {
				t.Fatalf("noria status lacks %q: %v\n%s", text, err, out)
			}
		}
	}
	for _, file := range []string{"config/noria.yaml", "config/prices.yaml", "secrets/api.tokens"} {
		path := filepath.Join(broken.root, "etc/noria", file)
		valid, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, path, []byte("{"))
		await(fmt.Sprint("reload rejected, the previous version stays in use: ", path))
		writeFile(t, path, valid)
		await("2 members, all healthy")
	}
}
