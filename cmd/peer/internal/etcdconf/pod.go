package etcdconf

import (
	"cmp"
	"errors"
	"path/filepath"
	"regexp"
	"slices"
)

// A pod is the manifest of a static pod.
type pod struct {
	Kind string
	Spec struct {
		HostNetwork bool `yaml:"hostNetwork"`
		Containers  []container
		Volumes     []struct {
			Name     string
			HostPath struct{ Path string } `yaml:"hostPath"`
		}
	}
}

type container struct {
	Command, Args []string
	WorkingDir    string `yaml:"workingDir"`
	Env           []struct{ Name, Value string }
	EnvFrom       []any `yaml:"envFrom"`
	VolumeMounts  []struct {
		Name        string
		MountPath   string `yaml:"mountPath"`
		SubPath     string `yaml:"subPath"`
		SubPathExpr string `yaml:"subPathExpr"`
	} `yaml:"volumeMounts"`
}

var podVariable = regexp.MustCompile(`\$\((\w+)\)`)

func (r *reader) readPod(file string, p pod) {
	for _, c := range p.Spec.Containers {
		for _, e := range c.Env {
			r.assign(e.Name+"="+cmp.Or(e.Value, markUnset(e.Name)), file)
		}
		words := slices.Concat(c.Command, c.Args)
		for i, w := range words {
			words[i] = expand(podVariable.ReplaceAllString(w, "$${$1}"), r.lookup)
		}
		if !r.readCommand(words, file, 0) {
			continue
		}
		r.env.dir = c.WorkingDir
		r.toHostPath = func(path string) (string, error) { return p.toHostPath(c, path) }
		if len(c.Command) == 0 || len(c.EnvFrom) > 0 {
			r.env.markUncertain("%s: the container's image or envFrom has settings that cannot be seen", file)
		}
	}
	if r.toHostPath == nil {
		r.env.markUncertain("%s: no container runs etcd directly, and what an image or wrapper changes cannot be seen", file)
	}
	if !p.Spec.HostNetwork {
		r.env.addNote(`%s: the pod has a network of its own, so "port" and "listen" are those of its container: compare them with what its clients use`, file)
	}
}

// toHostPath returns the host's path for one inside the container.
func (p pod) toHostPath(c container, path string) (host string, err error) {
	deepest := -1
	for _, m := range c.VolumeMounts {
		rest, ok := relativeTo(m.MountPath, path)
		if !ok || len(filepath.Clean(m.MountPath)) < deepest {
			continue
		}
		host, deepest = "", len(filepath.Clean(m.MountPath))
		for _, v := range p.Spec.Volumes {
			if v.Name == m.Name && v.HostPath.Path != "" && m.SubPathExpr == "" {
				host = filepath.Join(v.HostPath.Path, m.SubPath, rest)
			}
		}
	}
	if host == "" {
		return "", errors.New("the pod mounts no hostPath there")
	}
	return host, nil
}

// mapPodPaths replaces the paths of a pod by those of the host.
func (r *reader) mapPodPaths() {
	r.env.mapCertPaths(r.toHostPath)
	for _, x := range []Setting{r.env.get("data-dir"), r.env.get("wal-dir")} {
		if x.Value == "" || x.checkExpanded() != nil {
			continue
		}
		if host, err := r.toHostPath(r.env.path(x.Value)); err != nil {
			r.env.markUncertain("%s is the directory %s inside etcd's container: %v", x.Name, x.Value, err)
		} else {
			r.env.set(x.Name, host, x.Where)
		}
	}
}
