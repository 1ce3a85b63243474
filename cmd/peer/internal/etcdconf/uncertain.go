package etcdconf

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Files do not show all that happens before etcd starts. This file finds what they leave out.

// addNote records something that needs an operator's decision.
func (s *Settings) addNote(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(s.notes, text) {
		s.notes = append(s.notes, text)
	}
}

// markUncertain records why the data's location on this host is uncertain. No import command is printed then.
func (s *Settings) markUncertain(format string, args ...any) {
	s.addNote(format, args...)
	s.uncertain = true
}

// dataDir returns etcd's data directory. It is relative if the working directory is not known.
func (s *Settings) dataDir() string {
	return s.path(cmp.Or(s.get("data-dir").Value, cmp.Or(s.get("name").Value, "default")+".etcd"))
}

// mapCertPaths replaces the paths of the port's certificates by those of the host.
func (s *Settings) mapCertPaths(toHostPath func(string) (string, error)) {
	for _, name := range []string{"cert-file", "key-file", "trusted-ca-file", "ca-file"} {
		if x := s.get(name); x.Value != "" && x.checkExpanded() == nil {
			if host, err := toHostPath(s.path(x.Value)); err != nil {
				s.addNote("%s is %s inside etcd's container: %v", name, x.Value, err)
			} else {
				s.set(name, host, x.Where)
			}
		}
	}
}

// transparentWrappers are the programs that start another one without a change of its paths, ports or flags.
var transparentWrappers = []string{"exec", "env", "nice", "ionice", "nohup", "chrt", "taskset"}

// checkStart calls markUncertain unless the command runs etcd directly. before holds the words that precede program.
func (r *reader) checkStart(where string, before []string, program string, flags []string) {
	before = slices.DeleteFunc(slices.Clone(before), assignment.MatchString)
	if len(before) > 0 && !slices.Contains(transparentWrappers, path.Base(before[0])) {
		r.env.markUncertain("%s: etcd is started by %s, and the paths and ports of that container or wrapper cannot be seen", where, before[0])
	} else if text, _ := r.ReadFile(program); filepath.IsAbs(program) && strings.HasPrefix(string(text), "#!") {
		r.env.markUncertain("%s: %s is a wrapper script, and what it changes cannot be seen", where, program)
	}
	for i, w := range flags {
		isValue := i > 0 && strings.HasPrefix(flags[i-1], "-") && !strings.Contains(flags[i-1], "=")
		unsetFlags := strings.HasPrefix(w, unsetMark) && !isValue && !r.inUnit
		if unsetFlags || w == "$@" || w == "$*" {
			r.env.markUncertain("%s: this wrapper gives etcd flags that cannot be seen, by %s", where, strings.Trim(w, unsetMark))
		}
	}
}

// checkStatement calls markUncertain for a script line whose effect is known only by running it.
func (r *reader) checkStatement(where string, words []string) {
	if len(words) > 0 && slices.Contains([]string{".", "source", "eval", "if", "case", "for", "while"}, words[0]) {
		r.env.markUncertain("%s: this wrapper is not run, so what %s changes cannot be seen", where, strings.Join(words[:min(2, len(words))], " "))
	}
}

// isolatingDirectives give a unit its own paths or ports.
var isolatingDirectives = []string{"RootDirectory", "RootImage", "BindPaths", "MountImages", "TemporaryFileSystem", "NetworkNamespacePath", "Image"}

var unitDirs = []string{
	"/etc/systemd/system", "/etc/systemd/system.control", "/run/systemd/system", "/usr/local/lib/systemd/system",
	"/usr/lib/systemd/system", "/lib/systemd/system",
}

// checkUnit calls markUncertain if the unit's etcd sees other paths than the host, or if systemd has files for the unit
// that were not read. text is what was read; the output of systemctl cat names each of the unit's files.
func (r *reader) checkUnit(name, file, text string, all []directive) {
	for _, d := range all {
		if d.value != "" && slices.Contains(isolatingDirectives, d.key) {
			r.env.markUncertain("%s: %s= makes a container of the unit, whose paths and ports cannot be seen", d.where, d.key)
		}
	}
	for _, dir := range unitDirs {
		others, _ := r.Glob(filepath.Join(dir, name+".service.d", "*.conf"))
		if !strings.Contains(dir, "/lib/") {
			others = append(others, filepath.Join(dir, name+".service"))
		}
		for _, other := range others {
			content, err := r.ReadFile(other)
			wasRead := err == nil && strings.Contains(text, strings.TrimSpace(normalizeText(content)))
			if !wasRead && !errors.Is(err, fs.ErrNotExist) {
				r.env.markUncertain("systemd also has %s, a drop-in or unit that was not read with %s; "+
					"systemctl cat %s | peer config from-etcd - reads all", other, file, name)
			}
		}
	}
}
