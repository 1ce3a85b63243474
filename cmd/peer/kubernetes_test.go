//go:build unix

package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/quorate/quorate/internal/testenv"
)

// kubeObject has the fields of packaging/kubernetes.yaml that must agree with each other, or with
// the product.
type kubeObject struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		ServiceName    string `yaml:"serviceName"`
		NotReady       bool   `yaml:"publishNotReadyAddresses"`
		Policy         string `yaml:"podManagementPolicy"`
		ClusterIP      string `yaml:"clusterIP"`
		Selector       map[string]any
		MaxUnavailable int `yaml:"maxUnavailable"`
		Replicas       int
		Template       struct {
			Metadata struct{ Labels map[string]any }
			Spec     struct{ Containers []kubeContainer }
		}
	}
}

type kubeContainer struct {
	Env            []struct{ Name, Value string }
	LivenessProbe  kubeProbe   `yaml:"livenessProbe"`
	ReadinessProbe kubeProbe   `yaml:"readinessProbe"`
	VolumeMounts   []kubeMount `yaml:"volumeMounts"`
}

type kubeMount struct {
	Path string `yaml:"mountPath"`
}

type kubeProbe struct {
	Exec           struct{ Command []string }
	TimeoutSeconds int `yaml:"timeoutSeconds"`
}

func kubeObjects(t *testing.T) (service, budget, set kubeObject) {
	t.Helper()
	text, err := os.ReadFile("../../packaging/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var o kubeObject
		if err := d.Decode(&o); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		switch o.Kind {
		case "Service":
			service = o
		case "PodDisruptionBudget":
			budget = o
		case "StatefulSet":
			set = o
		}
	}
	if set.Spec.Replicas == 0 || len(set.Spec.Template.Spec.Containers) != 1 {
		t.Fatalf("no StatefulSet with one container: %+v", set)
	}
	return service, budget, set
}

// peer run accepts the pods' environment, and join lists the names that the Service gives them.
func TestKubernetesNodes(t *testing.T) {
	service, budget, set := kubeObjects(t)
	if s := service.Spec; s.ClusterIP != "None" || !s.NotReady || set.Spec.ServiceName != service.Metadata.Name ||
		!maps.Equal(s.Selector, set.Spec.Template.Metadata.Labels) {
		t.Errorf("the Service gives no names to pods that are not ready: %+v", service)
	}
	if set.Spec.Policy != "Parallel" {
		t.Error("the second pod would wait for the first, which is never ready alone")
	}
	secret := filepath.Join(testenv.ShortDir(t), "secret")
	if out, err := exec.Command("sh", "-c", "umask 077; peer secret new >"+secret).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c := set.Spec.Template.Spec.Containers[0]
	// With an address given, the check needs no network and no DNS.
	env := []string{"PATH=" + os.Getenv("PATH"), "PEER_DATA_DIR=" + filepath.Join(filepath.Dir(secret), "data"), "PEER_ADVERTISE=10.244.0.7"}
	env = append(env, "PEER_SOCKET="+filepath.Join(filepath.Dir(secret), "peer.sock"))
	for _, e := range c.Env {
		if e.Name == "PEER_SECRET_FILE" {
			if !slices.Contains(c.VolumeMounts, kubeMount{filepath.Dir(e.Value)}) {
				t.Errorf("nothing is mounted for %s", e.Value)
			}
			e.Value = secret
		}
		env = append(env, e.Name+"="+e.Value)
	}
	check := exec.Command("peer", "config", "check")
	check.Env = env
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	show := exec.Command("peer", "config", "show")
	show.Env = env
	out, err := show.Output()
	if err != nil {
		t.Fatal(err)
	}
	var config struct{ Join []string }
	if err := yaml.Unmarshal(out, &config); err != nil {
		t.Fatal(err)
	}
	var pods []string
	for i := range set.Spec.Replicas {
		pods = append(pods, fmt.Sprintf("%s-%d.%s", set.Metadata.Name, i, service.Metadata.Name))
	}
	if !slices.Equal(config.Join, pods) {
		t.Errorf("join is %v, the pods are %v", config.Join, pods)
	}
	if rest := set.Spec.Replicas - budget.Spec.MaxUnavailable; budget.Spec.MaxUnavailable < 1 || rest <= set.Spec.Replicas/2 {
		t.Errorf("%d of %d pods may be away at a time, which leaves no majority, or stops every drain", budget.Spec.MaxUnavailable, set.Spec.Replicas)
	}
}

// The probes are valid commands, and time out before Kubernetes kills them, so they can report why the node is not
// ready.
func TestKubernetesProbes(t *testing.T) {
	_, _, set := kubeObjects(t)
	c := set.Spec.Template.Spec.Containers[0]
	for _, p := range []kubeProbe{c.LivenessProbe, c.ReadinessProbe} {
		args := slices.Clone(p.Exec.Command)
		at := slices.Index(args, "--timeout") + 1
		if at == 0 || at == len(args) || args[0] != "/usr/bin/peer" {
			t.Fatalf("%v has no time-out, or is not peer", args)
		}
		limit, err := time.ParseDuration(args[at])
		if err != nil {
			t.Fatal(err)
		}
		if limit >= time.Duration(p.TimeoutSeconds)*time.Second {
			t.Errorf("%v is ended by Kubernetes after %d s", args, p.TimeoutSeconds)
		}
		args[at] = "1ms"
		cmd := exec.Command("peer", args[1:]...)
		cmd.Env = append(os.Environ(), "PEER_SOCKET="+filepath.Join(testenv.ShortDir(t), "none.sock"))
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 3 {
			t.Errorf("without a node %v exited with %d, not with 3\n%s", args, cmd.ProcessState.ExitCode(), out)
		}
	}
}
