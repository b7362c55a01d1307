package main

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// A pod shares its limits and hands off its state before run returns.
func TestRun(t *testing.T) {
	other, err := noria.Start(t.Context(), noria.Config{Name: "orders-1", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, terminate := context.WithCancel(t.Context())
	defer terminate()
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, listener, noria.Config{Name: "orders-2", Join: []string{other.Addr()}}) }()
	const callers = 20 // so that each of the two nodes decides on some
	for i := range callers {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+listener.Addr().String()+"/orders/7", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("X-Api-Key", strconv.Itoa(i))
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Errorf("status %d, want 200", response.StatusCode)
		}
	}
	terminate()
	if err := <-ended; err != nil {
		t.Errorf("run = %v", err)
	}
	limit := bucket.MustParseLimit("1000/h burst 100")
	for i := range callers {
		d, err := other.Node().Peek(t.Context(), middleware.Key("caller", middleware.HashValue(strconv.Itoa(i))), limit)
		if err != nil || d.ResetAfter == 0 {
			t.Errorf("caller %d has a full bucket after a request: %+v, %v", i, d, err)
		}
	}
}

// A client that invents a key for each request is limited, and other addresses are not affected.
func TestInventedKeysAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		service, err := handler(noriatest.Start(t))
		if err != nil {
			t.Fatal(err)
		}
		served := func(address string, key func(int) string) (count int) {
			for i := range 1200 {
				w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/orders/7", http.NoBody)
				r.RemoteAddr = address + ":1234"
				r.Header.Set("X-Api-Key", key(i))
				if service.ServeHTTP(w, r); w.Code == http.StatusOK {
					count++
				}
			}
			return count
		}
		invented, same := served("192.0.2.1", strconv.Itoa), served("192.0.2.2", func(int) string { return "ann" })
		if invented != 1000 || same != 100 {
			t.Errorf("%d requests are served with invented keys and %d with one key, want 1000 and 100", invented, same)
		}
	})
}

// A pod serves although it cannot join. Only a node that stops trying ends it.
func TestRunWithoutPeers(t *testing.T) {
	foreign := httptest.NewServer(http.NotFoundHandler())
	defer foreign.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, terminate := context.WithTimeout(t.Context(), time.Minute)
	defer terminate()
	if err := run(ctx, listener, noria.Config{Listen: "127.0.0.1:0", Secret: "short"}); !errors.Is(err, cluster.ErrConfig) {
		t.Fatalf("run with a short secret = %v, expected ErrConfig", err)
	}
	c := noria.Config{Listen: "127.0.0.1:0", Join: []string{foreign.Listener.Addr().String()}, StartWait: 100 * time.Millisecond}
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, listener, c) }()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+listener.Addr().String()+"/orders/7", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	terminate()
	if err := <-ended; err != nil || response.StatusCode != http.StatusOK {
		t.Errorf("status %d and run = %v, expected 200 and nil", response.StatusCode, err)
	}
}

// A pod exits if the cluster rejects it, at the start or later.
func TestRunEndsWithNode(t *testing.T) {
	other, err := noria.Start(t.Context(), noria.Config{Name: "orders-1", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	for _, wait := range []time.Duration{time.Minute, time.Nanosecond} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		c := noria.Config{Name: "orders-1", Listen: "127.0.0.1:0", Join: []string{other.Addr()}, StartWait: wait}
		if err := run(t.Context(), listener, c); !errors.Is(err, noria.ErrStopped) || !errors.Is(err, cluster.ErrNameTaken) {
			t.Errorf("run with a taken name and StartWait %v = %v, expected ErrStopped and ErrNameTaken", wait, err)
		}
		listener.Close()
	}
}

// A manifest has the objects in deploy.yaml.
type manifest struct {
	deployment appsv1.Deployment
	services   map[string]*corev1.Service
	policy     networkingv1.NetworkPolicy
	budget     policyv1.PodDisruptionBudget
}

// read decodes deploy.yaml strictly: a field that Kubernetes does not know is an error.
func read(t *testing.T) *manifest {
	t.Helper()
	file, err := os.ReadFile("deploy.yaml")
	if err != nil {
		t.Fatal(err)
	}
	m := &manifest{services: map[string]*corev1.Service{}}
	for doc := range bytes.SplitSeq(file, []byte("\n---\n")) {
		var kind struct{ Kind string }
		if err := yaml.Unmarshal(doc, &kind); err != nil {
			t.Fatal(err)
		}
		var into any
		service := new(corev1.Service)
		switch kind.Kind {
		case "Deployment":
			into = &m.deployment
		case "Service":
			into = service
		case "NetworkPolicy":
			into = &m.policy
		case "PodDisruptionBudget":
			into = &m.budget
		default:
			t.Fatalf("kind %q is one that nobody checks", kind.Kind)
		}
		if err := yaml.UnmarshalStrict(doc, into); err != nil {
			t.Errorf("%s: %v", kind.Kind, err)
		}
		if kind.Kind == "Service" {
			m.services[service.Name] = service
		}
	}
	return m
}

// The program and deploy.yaml agree on the name and the ports at which pods find each other.
func TestManifestDiscovery(t *testing.T) {
	m := read(t)
	pod := m.deployment.Spec.Template
	container := pod.Spec.Containers[0]
	c := config()
	name, gossip, _ := strings.Cut(strings.TrimPrefix(c.Join[0], "dns://"), ":")
	others := m.services[name]
	if others == nil || others.Spec.ClusterIP != corev1.ClusterIPNone || !others.Spec.PublishNotReadyAddresses {
		t.Fatalf("%s is %+v, want a headless Service that names pods before they are ready", name, others)
	}
	ports := map[string]string{}
	for _, p := range container.Ports {
		ports[p.Name] = strconv.Itoa(int(p.ContainerPort)) + "/" + string(p.Protocol)
	}
	peers := strconv.Itoa(c.PeerPort)
	for name, want := range map[string]string{"gossip": gossip + "/", "gossip-udp": gossip + "/UDP", "peer": peers + "/", "http": "8080/"} {
		if ports[name] != want {
			t.Errorf("the container's port %s is %s, want %s", name, ports[name], want)
		}
	}
	selects := labels.Set(pod.Labels)
	for _, s := range m.services {
		if !labels.SelectorFromSet(s.Spec.Selector).Matches(selects) {
			t.Errorf("Service %s selects %v, and the pods are %v", s.Name, s.Spec.Selector, pod.Labels)
		}
		for _, p := range s.Spec.Ports {
			if ports[p.TargetPort.StrVal] == "" ||
				s == others && !strings.HasPrefix(ports[p.TargetPort.StrVal], strconv.Itoa(int(p.Port))+"/") {
				t.Errorf("port %+v of Service %s is none of the pods'", p, s.Name)
			}
		}
	}
	if !labels.SelectorFromSet(m.deployment.Spec.Selector.MatchLabels).Matches(selects) {
		t.Errorf("the Deployment selects %v, and its pods are %v", m.deployment.Spec.Selector.MatchLabels, pod.Labels)
	}
}

// Each setting comes from the right field of the pod or key of the Secret, whose mode is optional.
func TestManifestEnvironment(t *testing.T) {
	for _, e := range read(t).deployment.Spec.Template.Spec.Containers[0].Env {
		switch from := e.ValueFrom; {
		case from == nil:
		case from.FieldRef != nil:
			t.Setenv(e.Name, from.FieldRef.FieldPath)
		case from.SecretKeyRef.Optional != nil && *from.SecretKeyRef.Optional:
			t.Setenv(e.Name, "optional "+from.SecretKeyRef.Key)
		default:
			t.Setenv(e.Name, from.SecretKeyRef.Key)
		}
	}
	c := config()
	got := []string{c.Name, c.Label, c.Node.FailureDomain, c.Node.Zone, c.Secret, c.SecretMode}
	expected := []string{
		"metadata.name", "orders.metadata.namespace", "spec.nodeName", "metadata.labels['" + corev1.LabelTopologyZone + "']",
		"secret", "optional mode",
	}
	if !slices.Equal(got, expected) {
		t.Errorf("settings come from %q, expected %q", got, expected)
	}
}

// Neither a drain nor the loss of one host or zone breaks the quorum.
func TestManifestQuorum(t *testing.T) {
	m := read(t)
	pod := m.deployment.Spec.Template
	var spread []string
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.MaxSkew == 1 && labels.Equals(c.LabelSelector.MatchLabels, pod.Labels) {
			spread = append(spread, c.TopologyKey)
		}
	}
	if !slices.Equal(spread, []string{corev1.LabelHostname, corev1.LabelTopologyZone}) {
		t.Errorf("pods are spread by %q, expected host and zone", spread)
	}
	budget, replicas := m.budget.Spec, *m.deployment.Spec.Replicas
	if 2*budget.MaxUnavailable.IntVal >= replicas || !labels.Equals(budget.Selector.MatchLabels, pod.Labels) {
		t.Errorf("the disruption budget %v does not protect a quorum of %d pods", &budget, replicas)
	}
}

// Only the pods can reach the ports for traffic between nodes. Everybody can reach the port of the service.
func TestManifestPolicy(t *testing.T) {
	m := read(t)
	pod := labels.Set(m.deployment.Spec.Template.Labels)
	if !labels.SelectorFromSet(m.policy.Spec.PodSelector.MatchLabels).Matches(pod) {
		t.Errorf("the policy is for %v, and the pods are %v", m.policy.Spec.PodSelector, pod)
	}
	open := map[string]bool{}
	for _, rule := range m.policy.Spec.Ingress {
		for _, p := range rule.Ports {
			open[p.Port.StrVal] = len(rule.From) == 0
		}
		for _, from := range rule.From {
			if from.PodSelector == nil || !labels.SelectorFromSet(from.PodSelector.MatchLabels).Matches(pod) {
				t.Errorf("%+v may reach the ports between nodes", from)
			}
		}
	}
	for _, p := range m.deployment.Spec.Template.Spec.Containers[0].Ports {
		if everybody, named := open[p.Name]; !named || everybody != (p.Name == "http") {
			t.Errorf("port %s: named by the policy: %v, open to everybody: %v", p.Name, named, everybody)
		}
	}
}

// A pod has enough time to start, drain and hand off, and enough memory.
func TestManifestLifecycle(t *testing.T) {
	const startWait, closeWait = 30 * time.Second, 20 * time.Second // see noria.Config.StartWait and noria.Fleet.Close
	pod := read(t).deployment.Spec.Template.Spec
	container := pod.Containers[0]
	ends := time.Duration(container.Lifecycle.PreStop.Sleep.Seconds)*time.Second + leaveWait + drainWait + closeWait
	if grace := time.Duration(*pod.TerminationGracePeriodSeconds) * time.Second; grace < ends+5*time.Second {
		t.Errorf("a pod is killed after %v, and may take %v to end", grace, ends)
	}
	startup := container.StartupProbe
	if wait := time.Duration(startup.PeriodSeconds*startup.FailureThreshold) * time.Second; wait < startWait+5*time.Second {
		t.Errorf("a pod is killed after %v, and may take %v to start", wait, startWait)
	}
	service, err := handler(new(noria.Fleet))
	if err != nil {
		t.Fatal(err)
	}
	for _, probe := range []*corev1.Probe{startup, container.ReadinessProbe, container.LivenessProbe} {
		w := httptest.NewRecorder()
		service.ServeHTTP(w, httptest.NewRequest(http.MethodGet, probe.HTTPGet.Path, http.NoBody))
		if w.Code != http.StatusOK || probe.HTTPGet.Port != intstr.FromString("http") {
			t.Errorf("the probe %+v gets status %d", probe.HTTPGet, w.Code)
		}
	}
	at := slices.IndexFunc(container.Env, func(e corev1.EnvVar) bool { return e.Name == "GOMEMLIMIT" })
	soft, err := resource.ParseQuantity(strings.TrimSuffix(container.Env[at].Value, "B"))
	if err != nil || soft.Cmp(*container.Resources.Limits.Memory()) >= 0 {
		t.Errorf("GOMEMLIMIT is %s, %v, and the pod has %v", container.Env[at].Value, err, container.Resources.Limits.Memory())
	}
}
