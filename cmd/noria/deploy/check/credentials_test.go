package check

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
)

// A fakeCluster serves the chart's lookups.
type fakeCluster struct {
	dynamic.NamespaceableResourceInterface
	namespace string
	suffix    string         // of the release name, after "noria"
	offline   bool           // as in helm template
	defaults  map[string]any // replaces values.yaml, as --reuse-values does
	stateful  *appsv1.StatefulSet
	secrets   []*corev1.Secret
	kind      string // of the current lookup
}

// GetClientFor implements engine.ClientProvider.
func (r fakeCluster) GetClientFor(_, kind string) (dynamic.NamespaceableResourceInterface, bool, error) {
	r.kind = kind
	return r, true, nil
}

// Namespace implements dynamic.NamespaceableResourceInterface.
func (r fakeCluster) Namespace(name string) dynamic.ResourceInterface {
	if name != r.namespace {
		return fakeCluster{}
	}
	return r
}

// List implements dynamic.ResourceInterface. The chart does not read the items.
func (fakeCluster) List(context.Context, metav1.ListOptions) (*unstructured.UnstructuredList, error) {
	return &unstructured.UnstructuredList{}, nil
}

// Get implements dynamic.ResourceInterface.
func (r fakeCluster) Get(_ context.Context, name string, _ metav1.GetOptions, _ ...string) (*unstructured.Unstructured, error) {
	var found any
	if r.kind == "StatefulSet" && r.stateful != nil && r.stateful.Name == name {
		found = r.stateful
	}
	for _, s := range r.secrets {
		if r.kind == "Secret" && s.Name == name {
			found = s
		}
	}
	if found == nil {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: r.kind}, name)
	}
	object, err := runtime.DefaultUnstructuredConverter.ToUnstructured(found)
	return &unstructured.Unstructured{Object: object}, err
}

// release returns the objects that the chart renders.
func release(t *testing.T, values string, in fakeCluster) *manifests {
	t.Helper()
	files, err := renderIn(t, values, in)
	if err != nil {
		t.Fatal(err)
	}
	set, err := decode(files)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// scriptSecret returns the Secret noria with the files of secrets.sh for three pods.
func scriptSecret(t *testing.T) *corev1.Secret {
	t.Helper()
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "noria"}, Data: map[string][]byte{}}
	paths, _ := filepath.Glob(filepath.Join(secrets(t, "noria-0", "noria-1", "noria-2"), "*.*"))
	for _, path := range paths {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		s.Data[filepath.Base(path)] = b
	}
	return s
}

// The chart generates a Secret only if provably absent, and never changes how running pods authenticate.
func TestCredentials(t *testing.T) {
	fresh := release(t, "", fakeCluster{namespace: "default"})
	generated, script := fresh.secrets, []*corev1.Secret{scriptSecret(t)}
	perPod := release(t, "", fakeCluster{namespace: "default", offline: true}).stateful
	stopped := fresh.stateful.DeepCopy()
	*stopped.Spec.Replicas = 0
	older, both := script[0].DeepCopy(), script[0].DeepCopy()
	delete(older.Data, "metrics.token")
	both.Data["cluster.secret"] = generated[0].Data["cluster.secret"]
	for _, c := range []struct {
		name, values string
		in           fakeCluster
		expected     string // Secrets generated, Secret mounted, per-pod certificates, scrape token; or an error
	}{
		{"install", "", fakeCluster{}, "1 noria false metrics.token"},
		{"upgrade", "replicas: 50", fakeCluster{stateful: fresh.stateful, secrets: generated}, "0 noria false metrics.token"},
		{"reinstall", "apiTLS: true", fakeCluster{secrets: generated}, "0 noria false metrics.token"},
		{"second release", "", fakeCluster{suffix: "-b", secrets: generated}, "1 noria-b false metrics.token"},
		{"deleted Secret", "", fakeCluster{stateful: fresh.stateful}, "Secret noria is missing"},
		{"deleted Secret, no pods", "", fakeCluster{stateful: stopped}, "1 noria false metrics.token"},
		{"named Secret comes later", "existingSecret: own", fakeCluster{}, "0 own false metrics.token"},
		{"GitOps", "existingSecret: own", fakeCluster{offline: true}, "0 own false metrics.token"},
		{"GitOps with secrets.sh", "", fakeCluster{offline: true}, "0 noria true admin.token"},
		{"secrets.sh first", "", fakeCluster{secrets: script}, "0 noria true metrics.token"},
		{"secrets.sh later", "", fakeCluster{stateful: perPod}, "0 noria true admin.token"},
		{"older secrets.sh", "", fakeCluster{stateful: perPod, secrets: []*corev1.Secret{older}}, "0 noria true admin.token"},
		{"secret added", "", fakeCluster{stateful: perPod, secrets: []*corev1.Secret{both}}, "0 noria true metrics.token"},
		{"secret added, no pods", "", fakeCluster{stateful: stopped, secrets: []*corev1.Secret{both}}, "0 noria false metrics.token"},
		{"too few certificates", "replicas: 4", fakeCluster{stateful: perPod, secrets: script}, "no key noria-3.pem"},
		{"Secret replaced", "", fakeCluster{stateful: fresh.stateful, secrets: script}, "no key cluster.secret"},
	} {
		c.in.namespace = "default"
		files, err := renderIn(t, "serviceMonitor: {enabled: true}\n"+c.values, c.in)
		got := fmt.Sprint(err)
		if set, err := decode(files); err == nil {
			got = fmt.Sprintln(len(set.secrets), set.stateful.Spec.Template.Spec.Volumes[0].Secret.SecretName, set.flag("peer-ca") != "",
				set.monitors[0].Spec.Endpoints[0].Authorization.Credentials.Key)
		}
		if !strings.Contains(got, c.expected) {
			t.Errorf("%s: got %q, expected %q", c.name, got, c.expected)
		}
	}
}

// The generated certificate is valid for each name by which a client reaches the API.
func TestCertificateNames(t *testing.T) {
	data := release(t, "", fakeCluster{namespace: "shop"}).secrets[0].Data
	pair, err := tls.X509KeyPair(data["tls.crt"], data["tls.key"])
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq("noria noria.shop noria.shop.svc noria.shop.svc.cluster.local noria-gossip noria-17.noria-gossip.shop.svc localhost 127.0.0.1") {
		if err := pair.Leaf.VerifyHostname(name); err != nil {
			t.Error(err)
		}
	}
}

// With --reuse-values, an upgrade has only the defaults of chart 0.1.0. It must render the same objects,
// given that state.enabled defaulted to false.
func TestReuseValues(t *testing.T) {
	for name, values := range variants() {
		in := fakeCluster{namespace: "default", offline: true, defaults: loadChart(t).Values}
		in.defaults["state"].(map[string]any)["enabled"] = false
		expected, err := renderIn(t, values, in)
		if err != nil {
			t.Fatal(err)
		}
		in.defaults = nil
		decodeStrict(t, "testdata/values-0.1.0.yaml", &in.defaults)
		got, err := renderIn(t, values, in)
		if diff := cmp.Diff(expected, got); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", name, err, diff)
		}
	}
}

// An older image reads off as a directory, so null must remove the reused default of state.enabled.
func TestReusedStateCanBeUnset(t *testing.T) {
	in := fakeCluster{namespace: "default", offline: true}
	decodeStrict(t, "testdata/values-0.1.0.yaml", &in.defaults)
	files, err := renderIn(t, "state: {enabled: null}", in)
	if text := files["statefulset.yaml"]; err != nil || strings.Contains(text, "NORIA_STATE_DIR") {
		t.Errorf("the pods still get a state setting: %v\n%s", err, text)
	}
}
