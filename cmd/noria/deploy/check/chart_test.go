package check

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"helm.sh/helm/v3/pkg/chart"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	"helm.sh/helm/v3/pkg/lint"
	"helm.sh/helm/v3/pkg/lint/support"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/yaml"
)

var update = flag.Bool("update", false, "regenerate the manifests in ../kubernetes")

const (
	chartDir = "../helm/noria"
	plainDir = "../kubernetes"
)

func loadChart(t *testing.T) *chart.Chart {
	t.Helper()
	c, err := loader.Load(chartDir)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// render returns the chart's YAML by template name.
func render(t *testing.T, values string) (map[string]string, error) {
	t.Helper()
	return renderIn(t, values, fakeCluster{namespace: "default"})
}

// renderIn is render for a release in an existing cluster.
func renderIn(t *testing.T, values string, in fakeCluster) (map[string]string, error) {
	t.Helper()
	v := map[string]any{}
	if err := yaml.UnmarshalStrict([]byte(values), &v); err != nil {
		t.Fatal(err)
	}
	c := loadChart(t)
	if in.defaults != nil {
		c.Values = in.defaults
	}
	all, err := chartutil.ToRenderValues(c, v,
		chartutil.ReleaseOptions{Name: "noria" + in.suffix, Namespace: in.namespace, IsInstall: true, Revision: 1}, nil)
	if err != nil {
		return nil, err
	}
	out, err := engine.Engine{Strict: true}.Render(c, all)
	if err == nil && !in.offline {
		out, err = engine.RenderWithClientProvider(c, all, in)
	}
	files := map[string]string{}
	for name, text := range out {
		if strings.HasSuffix(name, ".yaml") && strings.TrimSpace(text) != "" {
			files[path.Base(name)] = text
		}
	}
	return files, err
}

// variants returns chart values that together cover every template branch.
func variants() map[string]string {
	return map[string]string{
		"default":       ``,
		"insecure":      `insecure: true`,
		"tls":           `{apiTLS: true, adminTLS: true, serviceMonitor: {enabled: true, labels: {release: kube}}}`,
		"plain monitor": `{insecure: true, adminTLS: true, serviceMonitor: {enabled: true}}`,
		"gateway": `
gateway: {enabled: true, serviceType: LoadBalancer, annotations: {a: b}}
config: |
  node:
    max_keys: 1000
`,
		"files": `
existingSecret: own
files: {prices.yaml: "demo: {input: 1, output: 1}"}
secretFiles: {openai.key: sk-example}
extraVolumes: [{name: more, emptyDir: {}}]
extraVolumeMounts: [{name: more, mountPath: /more}]
extraArgs: [--access-log=/more/log]
extraEnv: [{name: NORIA_NODE_ZONE, value: a}]
drain: {streamTimeoutSeconds: 0}
networkPolicy: {egress: {enabled: true, rules: [{ports: [{port: 443}]}]}}
`,
		"scaled": `{autoscaling: {enabled: true, minReplicas: 3, maxReplicas: 5}, podDisruptionBudget: {enabled: true, maxUnavailable: 34%}}`,
		"all else": `
image: {repository: registry.example/noria, tag: v1.2.3, pullPolicy: Always}
imagePullSecrets: [{name: pull}]
replicas: 5
label: prod
secretName: other
config: "node: {max_keys: 1000}"
drain: {timeoutSeconds: 60}
state: {enabled: true, size: 2Gi, storageClassName: fast}
logLevel: debug
extraArgs: ["--peer-wait=100ms"]
extraEnv: [{name: NORIA_CLUSTER_FENCE, value: 1s}]
podDisruptionBudget: {enabled: false}
networkPolicy: {enabled: false}
service: {type: NodePort, annotations: {c: d}}
serviceAccount: {annotations: {e: f}}
podAnnotations: {g: h}
podLabels: {i: j}
nodeSelector: {disk: ssd}
tolerations: [{key: k, operator: Exists}]
affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: l, operator: Exists}]}]}}}
priorityClassName: system-cluster-critical
`,
	}
}

func TestChartVariantsAreConsistent(t *testing.T) {
	for name, values := range variants() {
		t.Run(name, func(t *testing.T) {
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
			if secure := !strings.Contains(values, "insecure: true"); secure == slices.Contains(set.args(), "--insecure") {
				t.Errorf("the arguments are %q where secure is %v", set.args(), secure)
			}
		})
	}
}

// Volumes hold API keys and credit, so they outlive a scale-down and an uninstall.
func TestVolumesAreRetained(t *testing.T) {
	files, err := render(t, "state: {enabled: true}")
	if err != nil {
		t.Fatal(err)
	}
	set, err := decode(files)
	if err != nil {
		t.Fatal(err)
	}
	if p := set.stateful.Spec.PersistentVolumeClaimRetentionPolicy; p == nil || p.WhenScaled != "Retain" || p.WhenDeleted != "Retain" {
		t.Errorf("the retention policy is %v, want Retain in both cases", p)
	}
}

// Only state.enabled: false turns state off, and it yields to a directory that other values name.
func TestStateOff(t *testing.T) {
	const off = "state: {enabled: false}\n"
	for values, want := range map[string]string{
		"":                                      "",
		"state: {enabled: true}":                "",
		off:                                     "off",
		off + "config: 'state: {sync: always}'": "off",
		off + "config: 'state: {dir: /data}'":   "",

		off + "extraEnv: [{name: NORIA_STATE_DIR, value: /data}]": "/data",
	} {
		set := release(t, values, fakeCluster{namespace: "default"})
		_, container := set.pod()
		got := ""
		for _, e := range container.Env {
			if e.Name == "NORIA_STATE_DIR" {
				got += e.Value
			}
		}
		if hasVolume := strings.Contains(values, "true"); got != want || (set.flag("state") != "") != hasVolume {
			t.Errorf("%s: NORIA_STATE_DIR is %q, want %q; --state is %q", values, got, want, set.flag("state"))
		}
	}
}

func TestLint(t *testing.T) {
	result := lint.All(chartDir, nil, "default", true)
	for _, m := range result.Messages {
		if m.Severity > support.InfoSev {
			t.Error(m)
		}
	}
}

func TestInvalidValuesAreRejected(t *testing.T) {
	for values, want := range map[string]string{
		`replicas: 0`:                     "replicas",
		`files: {noria.yaml: a}`:          "noria.yaml",
		`secretFiles: {noria.yaml: a}`:    "noria.yaml",
		`files: {a/b: c}`:                 "a/b",
		`replica: 3`:                      "replica",
		`drain: {timeoutSeconds: 25s}`:    "timeoutSeconds",
		`gateway: {enable: true}`:         "enable",
		`service: {type: Ingress}`:        "type",
		`insecure: "no"`:                  "insecure",
		`goMemLimit: 1Gi`:                 "goMemLimit",
		`config: {node: {max_keys: 1}}`:   "config",
		`image: {repository: "", tag: x}`: "repository",
	} {
		if _, err := render(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("values %s: %v, want an error that names %s", values, err, want)
		}
	}
}

// Any image tag yields a valid version label, and the image keeps the full tag.
func TestVersionLabel(t *testing.T) {
	hash, long := strings.Repeat("0f", 32), strings.Repeat("v", 62)
	for tag, want := range map[string]string{
		"1.20":                     "1.20",
		"v1.2.3-rc.1":              "v1.2.3-rc.1",
		"0.1.0@sha256:" + hash:     "0.1.0",
		"0.1.0+build.7":            "0.1.0_build.7",
		"_nightly-":                "nightly",
		hash:                       hash[:63], // for a repository that ends with @sha256
		long + "-x":                long,
		long + "+x@sha256:" + hash: long,
	} {
		files, err := render(t, fmt.Sprintf(`{image: {tag: %q}, gateway: {enabled: true}, serviceMonitor: {enabled: true}}`, tag))
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(files["statefulset.yaml"], ":"+tag+`"`) {
			t.Errorf("tag %s: the image has another one", tag)
		}
		for name, text := range files {
			found := regexp.MustCompile(`app.kubernetes.io/version: "(.*)"`).FindAllStringSubmatch(text, -1)
			if len(found) == 0 {
				t.Errorf("tag %s: %s has no version label", tag, name)
			}
			for _, label := range found {
				if problem := validation.IsValidLabelValue(label[1]); label[1] != want || len(problem) > 0 {
					t.Errorf("tag %s: %s has the version %q, want %q: %q", tag, name, label[1], want, problem)
				}
			}
		}
	}
}

// The label defaults to namespace.release, survives upgrades unless set, and fits the node's length limit.
func TestClusterLabel(t *testing.T) {
	long := strings.Repeat("n", 60)
	for _, c := range []struct{ values, namespace, running, want string }{
		{"", "shop", "", "shop.noria"},
		{"", "shop", "noria", "noria"},
		{"", "shop", "shop.noria", "shop.noria"},
		{"label: prod", "shop", "noria", "prod"},
		{"", long, "", long[:55] + "-" + labelHash(long+".noria")},
	} {
		in := fakeCluster{namespace: c.namespace}
		if c.running != "" {
			in.stateful = release(t, "{insecure: true, label: "+c.running+"}", in).stateful
		}
		files, err := renderIn(t, c.values, in)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(files["statefulset.yaml"], "- --label="+c.want+"\n") {
			t.Errorf("%+v: wrong label:\n%s", c, files["statefulset.yaml"])
		}
	}
}

// labelHash returns the hash at the end of a label that was too long.
func labelHash(label string) string {
	sum := sha256.Sum256([]byte(label))
	return hex.EncodeToString(sum[:4])
}

// The plain manifests equal the chart's default output, and kustomization.yaml lists them all.
func TestPlain(t *testing.T) {
	// reapplying must not change a running cluster's label
	files, err := renderIn(t, "label: noria", fakeCluster{namespace: "default", offline: true})
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		head := "# Made from the Helm chart with its defaults, by \"make deploy-update\".\n"
		files[name] = head + strings.TrimLeft(strings.TrimPrefix(strings.TrimSpace(dropSource(text)), "---"), "\n") + "\n"
	}
	names := sortedKeys(files)
	files["kustomization.yaml"] = "# Made from the Helm chart with its defaults, by \"make deploy-update\". Secrets: ../secrets.sh.\napiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\nresources:\n  - " +
		strings.Join(names, "\n  - ") + "\n"
	if *update {
		for name, text := range files {
			if err := os.WriteFile(filepath.Join(plainDir, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	got := map[string]string{}
	entries, err := os.ReadDir(plainDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if path.Ext(e.Name()) != ".yaml" {
			continue
		}
		b, err := os.ReadFile(filepath.Join(plainDir, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		got[e.Name()] = string(b)
	}
	if diff := cmp.Diff(files, got); diff != "" {
		t.Errorf("../kubernetes is not what the chart says, run \"make deploy-update\" (-want +got):\n%s", diff)
	}
	delete(got, "kustomization.yaml")
	set, err := decode(got)
	if err != nil {
		t.Fatal(err)
	}
	for _, problem := range set.check(binary(t)) {
		t.Error(problem)
	}
}

// dropSource removes the lines that name the template.
func dropSource(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "# Source: ") {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "")
}

func sortedKeys(files map[string]string) []string {
	var names []string
	for name := range files {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

func TestChecksFindPlantedMistakes(t *testing.T) {
	for _, c := range []struct{ file, old, new, want string }{
		{"statefulset.yaml", "--join=dns://", "--joyn=dns://", "--joyn"},
		{"statefulset.yaml", "--drain-timeout=30s", "--drain-timeout=60s", "terminationGracePeriodSeconds"},
		{"statefulset.yaml", "value: 600s", "value: 700s", "terminationGracePeriodSeconds"},
		{"statefulset.yaml", "NORIA_NODE_ZONE", "NORIA_ZONE", "NORIA_ZONE"},
		{"statefulset.yaml", "path: /readyz", "path: /ready", "/ready"},
		{"statefulset.yaml", "name: admin, containerPort", "name: adm, containerPort", "admin"},
		{"statefulset.yaml", "containerPort: 8083", "containerPort: 8093", "8083"},
		{"statefulset.yaml", "mountPath: /etc/noria/secrets", "mountPath: /etc/secrets", "/etc/noria/secrets"},
		{"statefulset.yaml", "name: tmp, mountPath", "name: temp, mountPath", "temp"},
		{"statefulset.yaml", "serviceName: noria-gossip", "serviceName: noria", "headless"},
		{"statefulset.yaml", "runAsNonRoot: true", "runAsNonRoot: false", "root"},
		{"statefulset.yaml", "minReadySeconds", "minReadySecond", "minReadySecond"},
		{"service.yaml", "targetPort: grpc", "targetPort: rpc", "rpc"},
		{
			"service.yaml", "app.kubernetes.io/name: noria\n    app.kubernetes.io/instance: noria\n  ports",
			"app.kubernetes.io/name: other\n  ports", "selects",
		},
		{"service-gossip.yaml", "publishNotReadyAddresses: true", "publishNotReadyAddresses: false", "publishNotReadyAddresses"},
		{"poddisruptionbudget.yaml", "      app.kubernetes.io/name: noria", "      app.kubernetes.io/name: wheel", "selects"},
		{"networkpolicy.yaml", "port: gossip-udp", "port: gossip-tcp", "gossip-tcp"},
	} {
		files, err := render(t, "")
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(files[c.file], c.old) {
			t.Errorf("%s has no %q to plant a mistake in", c.file, c.old)
			continue
		}
		files[c.file] = strings.Replace(files[c.file], c.old, c.new, 1)
		found := []error{}
		set, err := decode(files)
		if err == nil {
			found = set.check(binary(t))
		} else {
			found = append(found, err)
		}
		if text := fmt.Sprint(found); !strings.Contains(text, c.want) {
			t.Errorf("%s with %q: the checks find %q, want something about %q", c.file, c.new, text, c.want)
		}
	}
}

func TestDeployDirectoriesExist(t *testing.T) {
	for _, dir := range []string{chartDir, plainDir, "../docker", "../compose", "../systemd"} {
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is missing", dir)
		}
	}
}

func TestHelmAndKubectlAcceptManifests(t *testing.T) {
	for _, c := range []struct {
		program string
		args    []string
	}{
		{"helm", []string{"template", "noria", chartDir, "--kube-version", "1.31.0"}},
		{"kubectl", []string{"kustomize", plainDir}},
	} {
		t.Run(c.program, func(t *testing.T) {
			path, err := exec.LookPath(c.program)
			if err != nil {
				t.Skipf("%s is not installed", c.program)
			}
			out, err := exec.Command(path, c.args...).Output()
			if err != nil {
				t.Fatal(err)
			}
			set, err := decode(map[string]string{"all.yaml": string(out)})
			if err != nil {
				t.Fatal(err)
			}
			for _, problem := range set.check(binary(t)) {
				t.Error(problem)
			}
		})
	}
}

// Pods prefer separate hosts by a rule that needs no zone label, unless the values replace it.
func TestHostAntiAffinity(t *testing.T) {
	for values, want := range map[string]int{
		"affinity: {}":                    1,
		"affinity: {nodeAffinity: {}}":    1,
		"affinity: {podAntiAffinity: {}}": 0,
	} {
		files, err := render(t, values)
		if err != nil {
			t.Fatal(err)
		}
		set, err := decode(files)
		if err != nil {
			t.Fatal(err)
		}
		pod, _ := set.pod()
		rules := pod.Spec.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution
		if len(rules) != want {
			t.Errorf("%s: got %d rules, want %d", values, len(rules), want)
		}
		for _, rule := range rules {
			term := rule.PodAffinityTerm
			if term.TopologyKey != "kubernetes.io/hostname" || term.LabelSelector.String() != set.stateful.Spec.Selector.String() {
				t.Errorf("%s: the rule does not spread the StatefulSet across hosts: %v", values, term)
			}
		}
	}
}
