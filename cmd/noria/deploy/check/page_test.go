package check

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// The page's values render, its commands name real objects, and its curl examples work against
// three local nodes configured by the chart.
func TestKubernetesPage(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	text, err := os.ReadFile("../../../../docs/tasks/kubernetes.md")
	if err != nil {
		t.Fatal(err)
	}
	page := string(text)
	values := mustMatch(t, page, "(?s)# values.yaml\n(.*?)```")[0][1]
	files, err := render(t, values)
	if err != nil {
		t.Fatal(err)
	}
	set, err := decode(files)
	if err != nil {
		t.Fatal(err)
	}
	for _, problem := range set.check(binary(t)) {
		t.Error(problem)
	}
	checkNames(t, page, set)
	expectHook(t, values, "")

	dir := t.TempDir()
	token := mustMatch(t, page, `get secret `+set.secrets[0].Name+` -o 'jsonpath=\{\.data\.(\S+)\}' \| base64 -d > (\S+)`)[0]
	writeFile(t, filepath.Join(dir, token[2]), set.secrets[0].Data[strings.ReplaceAll(token[1], `\`, "")])
	checkContainer(t, page, set)
	pod := startPods(t, set)
	forwarded := strings.NewReplacer("127.0.0.1:8080", pod.HTTP, "127.0.0.1:8083", pod.API)
	for _, call := range mustMatch(t, page, "(?m)^\\$ (curl .*)\n((?:[^$`].*\n)+)") {
		want := strings.ReplaceAll(regexp.QuoteMeta(strings.TrimSpace(call[2])), `\.\.\.`, ".*")
		if got := runShell(t, dir, forwarded.Replace(call[1])); !regexp.MustCompile("^" + want + "$").MatchString(got) {
			t.Errorf("%s prints\n%s\nwant\n%s", call[1], got, call[2])
		}
	}
}

func mustMatch(t *testing.T, page, pattern string) [][]string {
	t.Helper()
	all := regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1)
	if all == nil {
		t.Fatalf("the page has nothing like %s", pattern)
	}
	return all
}

func runShell(t *testing.T, dir, command string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-c", command)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return strings.TrimSpace(string(out))
}

// checkNames checks that the page's commands name the image, the release and the objects of the manifests.
func checkNames(t *testing.T, page string, set *manifests) {
	t.Helper()
	_, container := set.pod()
	for _, line := range []string{
		"docker push " + container.Image,
		"kubectl exec " + set.stateful.Name + "-0 -- noria status",
		"helm install " + set.stateful.Labels["app.kubernetes.io/instance"] + " " +
			filepath.Join("cmd/noria/deploy/check", chartDir) + " --values values.yaml",
		"kubectl rollout status statefulset/" + set.stateful.Name,
	} {
		if !strings.Contains(page, line+"\n") {
			t.Errorf("the page has no line %q", line)
		}
	}
	for _, m := range mustMatch(t, page, `port-forward service/(\S+) (\d+):(\d+)`) {
		if got := set.targetPort(m[1], m[3]); got != m[2] {
			t.Errorf("%s leads to the node's port %q, want %s", m[0], got, m[2])
		}
	}
}

// targetPort returns the container port for a service port, or "".
func (m *manifests) targetPort(name, port string) string {
	_, container := m.pod()
	if service := m.service(name); service != nil {
		for _, p := range service.Spec.Ports {
			if fmt.Sprint(p.Port) == port {
				return fmt.Sprint(containerPort(container, p.TargetPort).ContainerPort)
			}
		}
	}
	return ""
}

// checkContainer verifies the API address and token in the page's container example.
func checkContainer(t *testing.T, page string, set *manifests) {
	t.Helper()
	var c corev1.Container
	if err := yaml.UnmarshalStrict([]byte(mustMatch(t, page, "(?s)# container.yaml\n(.*?)```")[0][1]), &c); err != nil || len(c.Env) != 2 {
		t.Fatalf("the container has the variables %v: %v", c.Env, err)
	}
	name, port, _ := strings.Cut(strings.TrimPrefix(c.Env[0].Value, "http://"), ":")
	if got := set.targetPort(name, port); set.flag("api") != "0.0.0.0:"+got {
		t.Errorf("%s leads to the node's port %q, want that of %s", c.Env[0].Value, got, set.flag("api"))
	}
	pod, _ := set.pod()
	token := c.Env[1].ValueFrom.SecretKeyRef
	if set.secrets[0].Data[token.Key] == nil || token.Name != pod.Spec.Volumes[0].Secret.SecretName {
		t.Errorf("the token is %s of the secret %s", token.Key, token.Name)
	}
}

// startPods starts a local node per pod and a fake orders Service. It returns the last node.
func startPods(t *testing.T, set *manifests) (last node) {
	t.Helper()
	orders := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(orders.Close)
	for _, c := range set.configs {
		c.Data["noria.yaml"] = strings.ReplaceAll(c.Data["noria.yaml"], "http://orders:80", orders.URL)
	}
	for i := range *set.stateful.Spec.Replicas {
		last = mount(t, set, set.stateful.Spec.Template.Spec, fmt.Sprint(set.stateful.Name, "-", i)).serve(last.Gossip)
	}
	return last
}
