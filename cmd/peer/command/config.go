package command

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/process"
	"github.com/quorate/quorate/internal/text"
)

func configCommand() *cli.Command {
	return group(&cli.Command{
		Name:  "config",
		Usage: "show and check the configuration that the run command uses",
		Description: "Each key is looked up in the flags, then in the environment, then in the file. A key's\n" +
			"variable is PEER_ followed by the key in upper case; commas separate the items of a\n" +
			"list. An unknown key is an error. In a path, ~ means the home directory. Variables\n" +
			"such as $HOME are not expanded.",
	},
		command(&cli.Command{
			Name:  "show",
			Usage: "print the configuration, defaults included",
			Description: "The output can be used as a configuration file. No secret is ever printed, only the\n" +
				"name of the file that holds it.",
			Flags: append(configFlags(), &cli.BoolFlag{Name: "origin", Usage: "show where each value comes from", DisableDefaultText: true}),
		}, runConfigShow),
		command(&cli.Command{
			Name:  "check",
			Usage: "check whether run would accept the configuration",
			Description: "Checks everything that run checks before it starts: the secret, certificates, the data\n" +
				"directory, sockets, addresses and ports. It changes nothing, and may be used while the\n" +
				"node runs. If systemd provides the secret, run this command as root. Otherwise run it\n" +
				"as the node's user. Exits with 78 if you must fix something.",
			Flags: configFlags(),
		}, runConfigCheck),
		configFromEtcdCommand(),
	)
}

func runConfigShow(c *call) error {
	s, err := c.loadConfig()
	if err != nil {
		return err
	}
	// A configuration that contradicts itself is shown too, since users need to see it to find the
	// mistake.
	if err := s.complete(); err != nil {
		c.logf("%v", err)
	}
	c.printWarnings(s)
	return c.printf("%s", s.yaml(c.flags.Bool("origin")))
}

func (c *call) printWarnings(s *daemonConfig) {
	for _, note := range s.warnings() {
		c.logf("%s", note)
	}
}

func runConfigCheck(c *call) error {
	s, err := c.loadConfig()
	if err != nil {
		return err
	}
	if err := s.requireConfigured(); err != nil {
		return err
	}
	if err := s.complete(); err != nil {
		return err
	}
	if err := s.checkSecrets(); err != nil {
		return err
	}
	if err := c.checkAlsoTrust(s); err != nil {
		return err
	}
	if err := s.checkSnapshotCopy(c.ctx); err != nil {
		return err
	}
	if err := s.Preflight(); err != nil {
		return s.startError(err)
	}
	if err := s.checkDNS(c.ctx); err != nil {
		return err
	}
	if err := s.checkMetricsPort(); err != nil {
		return err
	}
	c.printWarnings(s)
	c.warnOfMigration(s)
	c.warnOfNetwork(s)
	if len(s.Join) == 0 {
		return c.printf("OK: %s, a single node\n", printable(s.Name))
	}
	if s.Client {
		return c.printf("OK: %s, a client of cluster %s\n", printable(s.Name), s.Cluster)
	}
	voters := "1 voter"
	if s.Voters != 1 {
		voters = fmt.Sprintf("%d voters", s.Voters)
	}
	return c.printf("OK: %s, a node of cluster %s with %s\n", printable(s.Name), s.Cluster, voters)
}

// requireConfigured returns an error if nothing is configured, so that a daemon does not start on defaults alone.
func (s *daemonConfig) requireConfigured() error {
	auxiliary := []string{"socket", "files.dir", "log_level", "log_format", "metrics_listen"} // the systemd unit always sets files.dir
	why := defaultConfig + " does not exist"
	if s.configFile != "" {
		why = printable(s.configFile) + " sets no keys"
	}
	for path, origin := range s.origins {
		if origin != "" && !slices.Contains(auxiliary, path) {
			return nil
		}
		if strings.HasPrefix(origin, s.configFile+":") {
			why = printable(s.configFile) + " sets neither join nor data_dir"
		}
	}
	return configError("there is no configuration", why+", and no PEER_ variable or flag configures this node",
		"write into "+printable(cmp.Or(s.configFile, defaultConfig))+", with the same content on every machine:\n"+
			"  cluster: acme\n  join: [n1.acme.lan, n2.acme.lan, n3.acme.lan]\n"+
			"and copy "+defaultSecret+" to every machine; create it only once: (umask 077; peer secret new >"+defaultSecret+")\n"+
			"a single node needs only data_dir; for experiments, peer dev needs no configuration")
}

// checkSecrets checks the secret, keys and certificates that node.Start would read.
func (s *daemonConfig) checkSecrets() error {
	switch {
	case s.secretFile == "":
	case s.origins["secret_file"] == fromCredential:
		content, err := readConfig(s.secretFile)
		if err == nil {
			_, err = pki.ParseSecret(text.DecodeBOM(string(content)))
		}
		if err != nil {
			return s.translateError(err)
		}
	default:
		if _, err := pki.ReadSecretFile(s.secretFile, text.DecodeBOM); err != nil {
			return s.translateError(err)
		}
	}
	if t := s.TLS; t.CAFile+t.CertFile+t.KeyFile+t.ClientCertFile+t.ClientKeyFile+t.ServerName != "" || len(t.AllowedCNs) > 0 {
		_, problems, err := pki.CheckCustom(pki.CustomCerts{CAFile: t.CAFile, CertFile: t.CertFile, KeyFile: t.KeyFile, ClientCertFile: t.ClientCertFile,
			ClientKeyFile: t.ClientKeyFile, ServerName: t.ServerName, AllowedCNs: t.AllowedCNs}, time.Now())
		if err != nil {
			return s.translateError(err)
		}
		for _, p := range problems {
			return s.translateError(&problem.Error{Problem: p})
		}
	}
	return nil
}

// findMalformedSecrets checks the encoding of the files with secrets. It ignores their modes and their content, and skips
// those that it cannot read, since systemd may pass the secret to the node as a credential, perhaps an encrypted one.
func (s *daemonConfig) findMalformedSecrets() (problems []problem.Problem) {
	for _, file := range []string{s.secretFile, s.alsoTrustFile} {
		content, err := readConfig(file)
		if err != nil {
			continue
		}
		_, err = pki.ParseSecret(text.DecodeBOM(string(content)))
		if e, ok := errors.AsType[*problem.Error](err); ok && e.Code == "secret-encoding" {
			e.What += " (file " + printable(file) + ")"
			problems = append(problems, e.Problem)
		}
	}
	return problems
}

// yaml returns the configuration as the text of a file.
func (s *daemonConfig) yaml(origins bool) string {
	var lines, from []string
	width, lastGroup := 0, ""
	for _, k := range configKeys {
		value := k.get(*s)
		if value == "" {
			continue
		}
		name := k.path
		if g := k.group(); g != k.path {
			if g != lastGroup {
				lines, from = append(lines, g+":"), append(from, "")
			}
			lastGroup, name = g, "  "+strings.TrimPrefix(k.path, g+".")
		}
		origin := s.origins[k.path]
		if origin == "" {
			origin = "default"
		}
		lines, from = append(lines, name+": "+value), append(from, "  # "+origin)
		width = max(width, utf8.RuneCountInString(lines[len(lines)-1]))
	}
	var b strings.Builder
	for i, l := range lines {
		if origins && from[i] != "" {
			l += strings.Repeat(" ", width-utf8.RuneCountInString(l)) + from[i]
		}
		fmt.Fprintln(&b, l)
	}
	return b.String()
}

// keysBySentinel has the keys that an error is about although it names no field.
var keysBySentinel = map[error][]string{
	bootstrap.ErrJoin:      {"join"},
	bootstrap.ErrAdvertise: {"listen", "advertise"},
	pki.ErrCluster:         {"cluster"},
	pki.ErrCustomCert:      {"tls"},
}

// translateError rewrites an error of package node for the author of the configuration file. It names the file's keys
// instead of Go's fields, and adds where the keys that the error is about were set. keys are further such keys.
func (s *daemonConfig) translateError(err error, keys ...string) error {
	e, ok := errors.AsType[*problem.Error](err)
	if !ok {
		return err
	}
	keys = append(keys, problem.SubjectKeys(e)...)
	for sentinel, more := range keysBySentinel {
		if errors.Is(err, sentinel) {
			keys = append(keys, more...)
		}
	}
	var where []string
	for _, k := range configKeys {
		if origin := s.origins[k.path]; origin != "" && (slices.Contains(keys, k.path) || slices.Contains(keys, k.group())) {
			where = append(where, k.path+" is set in "+origin)
		}
	}
	p := problem.RenameFields(e, func(f problem.Field) string { return f.Key })
	if len(where) > 0 {
		p.Why += " (" + strings.Join(where, ", ") + ")"
	}
	return &codedError{codeConfig, &problem.Error{Problem: p, Err: err}}
}

// A configWarning is about one configured value.
type configWarning struct {
	path string // of the key
	text string
	err  error // set instead of text if a new node must refuse the value; see rejectSuspect
}

func (s *daemonConfig) markSuspect(k configKey, err error) {
	s.valueWarnings = append(s.valueWarnings, configWarning{path: k.path, err: err})
}

// rejectSuspect refuses values that are almost certainly mistakes, if the node is new. A node that already has data
// gets just a warning, because it ran with this configuration before.
func (s *daemonConfig) rejectSuspect() error {
	old := hasData(s.DataDir)
	for i, r := range s.valueWarnings {
		switch {
		case r.err != nil && !old:
			return r.err
		case r.err != nil:
			s.valueWarnings[i] = configWarning{path: r.path, text: r.err.Error()}
		}
	}
	return nil
}

// warnings returns the warnings about a configuration that is accepted.
func (s *daemonConfig) warnings() (texts []string) {
	for _, r := range s.valueWarnings {
		if r.err == nil {
			texts = append(texts, r.text)
		}
	}
	if why := process.ExplainLargeDatabase(s.Database); why != "" && !s.Client {
		texts = append(texts, "database is too large, so a new node refuses to start: "+why)
	}
	if note := s.quotaWarning(); note != "" {
		texts = append(texts, note)
	}
	return texts
}

// hasData reports whether dir holds a node's data, or the node's pledge (its promise to form a
// particular cluster). A start that was refused leaves neither behind. If this user may not read
// dir, hasData returns true, since dir then probably belongs to a daemon.
func hasData(dir string) bool {
	if dir == "" {
		return false
	}
	if _, err := os.Stat(filepath.Join(dir, "etcd")); err == nil || errors.Is(err, fs.ErrPermission) {
		return true
	}
	state, err := os.ReadFile(filepath.Join(dir, "state.json"))
	return err == nil && bytes.Contains(state, []byte(`"pledge"`))
}

// resolvePath returns the path that the user meant by the text given; see expandPath. But if the literal path is
// already in use, such as a directory called ~, resolvePath returns that path and adds a warning.
func (s *daemonConfig) resolvePath(k configKey, origin, given string) string {
	path, err := expandPath(given)
	if path == given && err == nil {
		return path
	}
	used := false
	switch k.path {
	case "data_dir":
		used = hasData(given)
	case "socket":
		_, serr := os.Stat(filepath.Dir(given))
		used = serr == nil && filepath.Dir(given) != "."
	default:
		_, serr := os.Stat(given)
		used = serr == nil
	}
	if abs, aerr := filepath.Abs(given); used && aerr == nil {
		s.valueWarnings = append(s.valueWarnings, configWarning{
			path: k.path,
			text: fmt.Sprintf("%s: %s is %s, and a path with exactly that name exists; "+
				"if %s was meant, stop this node, move the existing path there, and start the node again",
				origin, k.path, printable(abs), printable(path)),
		})
		return abs
	}
	if err != nil {
		s.markSuspect(k, k.valueError(origin, "is "+quoteRedacted(given), err.Error()))
	}
	return path
}
