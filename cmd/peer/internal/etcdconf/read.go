// Package etcdconf reads the configuration of an etcd, and writes the peer.yaml that corresponds to it.
//
// [ReadProcess] reads a running etcd. [Read] reads environment files, systemd units, shell scripts, etcd's YAML and the
// manifests of static pods, and says what they leave out. Neither runs or changes anything.
package etcdconf

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/quorate/quorate/internal/problem"
)

// A Machine is what a configuration may refer to.
type Machine struct {
	ReadFile  func(path string) ([]byte, error)
	Glob      func(pattern string) ([]string, error)
	LookupEnv func(name string) (string, bool) // for variables that the files do not set
	Hostname  string
}

// A Setting is one of etcd's flags, however it was given.
type Setting struct {
	Name, Value string // the name is that of the flag, without dashes in front
	Where       string // file and line
}

// Settings are the settings of one etcd, in the order of their first appearance.
type Settings struct {
	all []Setting
	dir string // etcd's working directory, if it is known

	liveMembers bool     // initial-cluster is the live member list
	uncertain   bool     // the data's location on this host is not certain
	notes       []string // what needs a decision
}

func (s *Settings) set(name, value, where string) {
	if i := slices.IndexFunc(s.all, func(x Setting) bool { return x.Name == name }); i >= 0 {
		s.all[i] = Setting{name, value, where}
		return
	}
	s.all = append(s.all, Setting{name, value, where})
}

func (s *Settings) get(name string) Setting {
	if i := slices.IndexFunc(s.all, func(x Setting) bool { return x.Name == name }); i >= 0 {
		return s.all[i]
	}
	return Setting{Name: name}
}

// ErrConfig is wrapped by all errors of this package.
var ErrConfig = errors.New("etcd's configuration cannot be translated")

func configError(what, why, do string) error {
	return problem.Refuse(ErrConfig, "config", what, why, do)
}

// Read returns the settings in text, which is the content of file. It follows EnvironmentFile=, the drop-ins beside
// a unit, and --config-file.
func Read(file string, text []byte, m Machine) (*Settings, error) {
	r := &reader{Machine: m, vars: map[string]string{}}
	if err := r.read(file, normalizeText(text)); err != nil {
		return nil, err
	}
	config, err := r.finish()
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(r.env.all, func(s Setting) bool { return slices.Contains(usedSettings, s.Name) }) {
		return nil, configError(cmp.Or(config, file)+" has no settings of etcd", "it sets none of name, data-dir, listen-client-urls and the like",
			"while etcd runs, ask it: peer config from-etcd; or name its environment file, its unit, its YAML or its pod's manifest")
	}
	switch dir, wal := r.env.get("data-dir").Value, r.env.get("wal-dir").Value; {
	case dir == "":
		r.env.markUncertain("%s does not name the data directory; a unit or wrapper may set it", file)
	case !filepath.IsAbs(r.env.path(dir)), wal != "" && !filepath.IsAbs(r.env.path(wal)):
		r.env.markUncertain("%s names a directory relative to etcd's working directory, which cannot be seen", file)
	case !r.startsEtcd:
		r.env.addNote("%s does not show the unit, container or wrapper that starts etcd: check that it changes no path or port", file)
	}
	if r.toHostPath != nil {
		r.mapPodPaths()
	}
	if r.env.uncertain {
		r.env.addNote("while etcd runs, peer config from-etcd without FILE asks it for all of that")
	}
	return &r.env, nil
}

// finish applies etcd's order of precedence. It returns the path of --config-file, if there is one.
func (r *reader) finish() (file string, err error) {
	for _, s := range r.flags.all { // flags win over variables
		r.env.set(s.Name, s.Value, s.Where)
	}
	s := r.env.get("config-file")
	if err := s.checkExpanded(); err != nil || s.Value == "" {
		return "", err
	}
	file = r.env.path(s.Value)
	if r.toHostPath != nil {
		file, err = r.toHostPath(file)
	}
	var text []byte
	if err == nil {
		text, err = r.ReadFile(file)
	}
	if err != nil {
		return "", configError(s.Where+": etcd's --config-file cannot be read",
			err.Error(),
			"run this command on etcd's host, as root; or name that file itself")
	}
	r.env.all = nil // etcd ignores everything else
	return file, r.readYAML(file, normalizeText(text))
}

// path resolves a path as etcd did, if its working directory is known.
func (s *Settings) path(p string) string {
	if s.dir == "" || filepath.IsAbs(p) {
		return p
	}
	return filepath.Join(s.dir, p)
}

func normalizeText(text []byte) string {
	return strings.NewReplacer("\ufeff", "", "\r\n", "\n", "\u00a0", " ", unsetMark, "").Replace(strings.ToValidUTF8(string(text), "\ufffd"))
}

type reader struct {
	Machine
	vars       map[string]string
	env, flags Settings

	startsEtcd bool                              // a command that starts etcd was read
	wrapper    string                            // the program of a unit, after a space
	inUnit     bool                              // a variable that no file sets is empty
	literal    bool                              // values have no variables in them
	toHostPath func(path string) (string, error) // nil unless etcd runs in a pod
}

var (
	unitSection = regexp.MustCompile(`(?m)^\s*\[Service\]\s*$`)
	yamlStart   = regexp.MustCompile(`^(?:\s*(?:#.*|---)?\n)*\s*(?:\{|["']?[a-z][a-zA-Z0-9-]*["']?:(?:\s|$))`)
	assignment  = regexp.MustCompile(`(?s)^([A-Za-z_][A-Za-z0-9_]*)=(.*)$`)
	spacedName  = regexp.MustCompile(`(?m)^(\s*(?:export\s+)?[A-Z_][A-Z0-9_]*)[ \t]+=[ \t]*`)
	negative    = regexp.MustCompile(`^-\d+$`)
	flagsName   = regexp.MustCompile(`(OPTS|OPTIONS|ARGS|FLAGS)$`)
)

func (r *reader) read(file, text string) error {
	switch {
	case unitSection.MatchString(text):
		return r.readUnit(file, text)
	case yamlStart.MatchString(text):
		return r.readYAML(file, text)
	}
	return r.readScript(file, text, true)
}

// readScript reads an environment file or a shell script. standalone means that no unit uses its variables.
func (r *reader) readScript(file, text string, standalone bool) error {
	for s := (&scanner{text: spacedName.ReplaceAllString(text, "$1="), line: 1, lookup: r.lookup}); s.text != ""; {
		where := fmt.Sprintf("%s:%d", file, s.line)
		words, err := s.nextStatement()
		if err != nil {
			return configError(where+": "+err.Error(), "so it is unclear where the value ends", "correct that line")
		}
		if len(words) > 0 && words[0] == "export" {
			words = words[1:]
		}
		r.checkStatement(where, words)
		if r.readCommand(words, where, 0) || len(words) == 0 || !assignment.MatchString(words[0]) {
			continue
		}
		for i := len(words) - 1; i > 0; i-- { // systemd needs no quotes around spaces
			if !assignment.MatchString(words[i]) {
				words = slices.Replace(words, i-1, i+1, words[i-1]+" "+words[i])
			}
		}
		for _, w := range words {
			if name, value := r.assign(w, where); standalone && flagsName.MatchString(name) {
				r.readFlags(splitWords(value, r.lookup), where)
			}
		}
	}
	return nil
}

func (r *reader) lookup(name string) (string, bool) {
	if value, ok := r.vars[name]; ok {
		return value, true
	}
	if value, ok := r.LookupEnv(name); ok || name != "HOSTNAME" {
		return value, ok
	}
	return r.Hostname, true
}

// assign records a word of the form NAME=VALUE, and ignores any other.
func (r *reader) assign(word, where string) (name, value string) {
	m := assignment.FindStringSubmatch(word)
	if m == nil {
		return "", ""
	}
	r.vars[m[1]] = m[2]
	if flag, ok := strings.CutPrefix(m[1], "ETCD_"); ok && !flagsName.MatchString(flag) {
		r.env.set(strings.ToLower(strings.ReplaceAll(flag, "_", "-")), strings.TrimSpace(m[2]), where)
	}
	return m[1], m[2]
}

// readCommand records the flags of a command that runs etcd, also through a shell or in a container. It reports whether
// words are such a command.
func (r *reader) readCommand(words []string, where string, depth int) bool {
	if i := slices.Index(words, "-c"); i > 0 && i+1 < len(words) && strings.HasSuffix(words[i-1], "sh") && depth < 2 {
		inner := splitWords(words[i+1], r.lookup)
		if !r.readCommand(inner, where, depth+1) {
			return false
		}
		r.checkStart(where, words[:i-1], "", nil)
		return true
	}
	start := -1
	for i, w := range words {
		name, _, tagged := strings.Cut(path.Base(w), ":")
		isValue := i > 0 && strings.HasPrefix(words[i-1], "-") && !strings.Contains(words[i-1], "=")
		namesEtcd := name == "etcd" && !strings.Contains(w, "=") && !strings.Contains(w, "://")
		if namesEtcd && (tagged || !isValue) {
			start = i
		}
	}
	flags := words[start+1:]
	startsWithOperand := len(flags) > 0 && !strings.HasPrefix(flags[0], "-") && !strings.HasPrefix(flags[0], unsetMark)
	if len(words) == 0 || startsWithOperand {
		return false
	}
	if start >= 0 {
		r.startsEtcd = true
		r.checkStart(where, words[:start], words[start], words[start+1:])
	}
	for _, w := range words[:max(0, start)] {
		r.assign(strings.TrimPrefix(w, "--env="), where)
	}
	r.readFlags(words[start+1:], where)
	return true
}

func (r *reader) readFlags(words []string, where string) {
	for i := 0; i < len(words); i++ {
		if !strings.HasPrefix(words[i], "-") {
			continue
		}
		name, value, given := strings.Cut(strings.TrimLeft(words[i], "-"), "=")
		switch {
		case given:
		case i+1 < len(words) && (!strings.HasPrefix(words[i+1], "-") || negative.MatchString(words[i+1])):
			i++
			value = words[i]
		default:
			value = "true"
		}
		if name != "" {
			r.flags.set(name, strings.TrimSpace(value), where)
		}
	}
}

// A directive is one line of a unit.
type directive struct{ key, value, where string }

func parseDirectives(file, text string) (all []directive) {
	continues := false
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") { // systemd skips it, even inside a command
			continue
		}
		if continues {
			all[len(all)-1].value += "\n" + line
		} else {
			key, value, _ := strings.Cut(line, "=")
			all = append(all, directive{strings.TrimSpace(key), strings.TrimSpace(value), fmt.Sprintf("%s:%d", file, i+1)})
		}
		continues = continued.MatchString(line)
	}
	return all
}

var continued = regexp.MustCompile(`\\(\s+#.*)?$`)

// readUnit reads a unit in systemd's order: Environment, then EnvironmentFile, then the last ExecStart.
func (r *reader) readUnit(file, text string) error {
	all := parseDirectives(file, text)
	dropIns, _ := r.Glob(file + ".d/*.conf")
	for _, name := range dropIns {
		more, err := r.ReadFile(name)
		if err != nil {
			return configError("the drop-in "+name+" cannot be read", err.Error(), "run this command as root")
		}
		all = append(all, parseDirectives(name, normalizeText(more))...)
		text = text + normalizeText(more)
	}
	name := "etcd"
	if base, ok := strings.CutSuffix(filepath.Base(file), ".service"); ok {
		name = base
	}
	r.inUnit = true
	r.checkUnit(name, file, text, all)
	short, _, _ := strings.Cut(r.Hostname, ".")
	specifiers := strings.NewReplacer(
		"%%", "%", "%H", r.Hostname, "%l", short, "%p", name, "%N", name,
		"%S", "/var/lib", "%E", "/etc", "%i", markUnset("%i"), "%m", markUnset("%m"))
	for _, key := range []string{"WorkingDirectory", "Environment", "EnvironmentFile", "ExecStart"} {
		for _, d := range directivesInEffect(all, key) {
			words, err := (&scanner{text: specifiers.Replace(d.value), lookup: r.lookup, unit: true}).nextStatement()
			if err != nil {
				return configError(d.where+": "+err.Error(), "so it is unclear where the value ends", "correct that line")
			}
			if err := r.applyDirective(d, words); err != nil {
				return err
			}
		}
	}
	if !r.startsEtcd {
		r.env.markUncertain("%s does not start etcd directly, and what its wrapper or container%s changes cannot be seen", file, r.wrapper)
	}
	return nil
}

// directivesInEffect returns those with that key. As in systemd, an empty one discards all before it.
func directivesInEffect(all []directive, key string) (inEffect []directive) {
	for _, d := range all {
		switch {
		case d.key != key:
		case d.value == "":
			inEffect = nil
		default:
			inEffect = append(inEffect, d)
		}
	}
	return inEffect
}

func (r *reader) applyDirective(d directive, words []string) error {
	first, optional := strings.CutPrefix(append(words, "")[0], "-")
	switch d.key {
	case "WorkingDirectory":
		r.env.dir = first
	case "Environment":
		for _, w := range words {
			r.assign(w, d.where)
		}
	case "EnvironmentFile":
		text, err := r.ReadFile(first)
		if first == "" || (optional && errors.Is(err, fs.ErrNotExist)) {
			return nil
		} else if err != nil {
			return configError(d.where+": the EnvironmentFile cannot be read",
				err.Error(),
				"run this command on etcd's host, as root; or name that file itself")
		}
		return r.readScript(first, normalizeText(text), false)
	case "ExecStart":
		r.flags, r.startsEtcd = Settings{}, false
		if len(words) > 0 {
			words[0] = strings.TrimLeft(words[0], "-+!:") // these say how systemd runs it
			r.wrapper = " " + words[0]
		}
		r.readCommand(words, d.where, 0)
	}
	return nil
}

// readYAML reads etcd's own file, or the manifest of a pod.
func (r *reader) readYAML(file, text string) error {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		return configError(file+" is not YAML", strings.TrimPrefix(err.Error(), "yaml: "), "correct it")
	}
	if p := (pod{}); !r.literal && doc.Decode(&p) == nil && p.Kind == "Pod" {
		r.readPod(file, p)
		return nil
	}
	for _, top := range doc.Content {
		r.readMapping(file, "", top)
	}
	return nil
}

func (r *reader) readMapping(file, prefix string, n *yaml.Node) {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		name, value := n.Content[i].Value, n.Content[i+1]
		if value.Alias != nil {
			value = value.Alias
		}
		if inner, ok := map[string]string{"client-transport-security": "", "peer-transport-security": "peer-"}[name]; ok && value == n.Content[i+1] {
			r.readMapping(file, inner, value)
			continue
		}
		var texts []string
		for _, item := range append([]*yaml.Node{value}, value.Content...) {
			switch {
			case item.Kind != yaml.ScalarNode || item.Tag == "!!null":
			case r.literal:
				texts = append(texts, item.Value)
			default:
				texts = append(texts, expand(item.Value, r.lookup))
			}
		}
		if name == "allowed-hostname" || name == "allowed-cn" {
			name = cmp.Or(prefix, "client-") + "cert-" + name
		} else {
			name = prefix + name
		}
		r.env.set(name, strings.TrimSpace(strings.Join(texts, ",")), fmt.Sprintf("%s:%d", file, n.Content[i].Line))
	}
}
