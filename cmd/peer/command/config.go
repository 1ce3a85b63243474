package command

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/pki"
	"github.com/quorate/quorate/internal/problem"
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
			Flags: append(configFlags(), &cli.BoolFlag{Name: "origin", Usage: "say where each value comes from", DisableDefaultText: true}),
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
	s, err := c.settings()
	if err != nil {
		return err
	}
	// A configuration that contradicts itself is shown too, since users need to see it to find the
	// mistake.
	if err := s.complete(); err != nil {
		c.note("%v", err)
	}
	c.notes(s)
	return c.printf("%s", s.yaml(c.flags.Bool("origin")))
}

// notes prints the warnings about a configuration that is accepted.
func (c *call) notes(s *settings) {
	for _, note := range s.notes() {
		c.note("%s", note)
	}
}

func runConfigCheck(c *call) error {
	s, err := c.settings()
	if err != nil {
		return err
	}
	if err := s.demand(); err != nil {
		return err
	}
	if err := s.complete(); err != nil {
		return err
	}
	if err := s.readSecrets(); err != nil {
		return err
	}
	if err := c.checkAlsoTrust(s); err != nil {
		return err
	}
	if err := s.checkCopying(c.ctx); err != nil {
		return err
	}
	if err := s.Preflight(); err != nil {
		return s.startError(err)
	}
	if err := s.checkDNS(c.ctx); err != nil {
		return err
	}
	c.notes(s)
	if len(s.Join) == 0 {
		return c.printf("in order: %s, a node alone\n", plain(s.Name))
	}
	if s.Client {
		return c.printf("in order: %s, a client of cluster %s\n", plain(s.Name), s.Cluster)
	}
	voters := "1 voter"
	if s.Voters != 1 {
		voters = fmt.Sprintf("%d voters", s.Voters)
	}
	return c.printf("in order: %s, a node of cluster %s with %s\n", plain(s.Name), s.Cluster, voters)
}

// demand returns an error if nothing is configured, so that a daemon does not start on defaults alone.
func (s *settings) demand() error {
	for path, origin := range s.origins {
		if path != "socket" && path != "files.dir" && origin != "" { // the systemd unit always sets files.dir
			return nil
		}
	}
	return mend("there is no configuration", "no "+defaultConfig+", no PEER_ variable and no flag configures this node",
		"write into "+defaultConfig+", with the same content on every machine:\n  cluster: acme\n  join: [n1.acme.lan, n2.acme.lan, n3.acme.lan]\n"+
			"and copy "+defaultSecret+" to every machine; create it only once: (umask 077; peer secret new >"+defaultSecret+")\n"+
			"a single node needs only data_dir; for experiments, peer dev needs no configuration")
}

// readSecrets checks the secret, keys and certificates that node.Start would read.
func (s *settings) readSecrets() error {
	switch {
	case s.secretFile == "":
	case s.origins["secret_file"] == fromCredential:
		text, err := readConfig(s.secretFile)
		if err == nil {
			_, err = pki.ParseSecret(string(text))
		}
		if err != nil {
			return s.explain(err)
		}
	default:
		if _, err := pki.ReadSecretFile(s.secretFile); err != nil {
			return s.explain(err)
		}
	}
	if t := s.TLS; t.CAFile+t.CertFile+t.KeyFile+t.ClientCertFile+t.ClientKeyFile+t.ServerName != "" || len(t.AllowedCNs) > 0 {
		_, problems, err := pki.CheckOwn(pki.Own{CAFile: t.CAFile, CertFile: t.CertFile, KeyFile: t.KeyFile, ClientCertFile: t.ClientCertFile,
			ClientKeyFile: t.ClientKeyFile, ServerName: t.ServerName, AllowedCNs: t.AllowedCNs}, time.Now())
		if err != nil {
			return s.explain(err)
		}
		for _, p := range problems {
			return s.explain(&problem.Error{Problem: p})
		}
	}
	return nil
}

// yaml returns the configuration as the text of a file.
func (s *settings) yaml(origins bool) string {
	var lines, from []string
	width, was := 0, ""
	for _, k := range keys {
		value := k.get(*s)
		if value == "" {
			continue
		}
		name := k.path
		if g := k.group(); g != k.path {
			if g != was {
				lines, from = append(lines, g+":"), append(from, "")
			}
			was, name = g, "  "+strings.TrimPrefix(k.path, g+".")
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

// fields maps the field names in errors of package node, such as DataDir, to keys of the
// configuration file. Most pairs are derived from the key. The other pairs, such as Secret for
// secret_file, are listed here.
var fields = func() map[string]string {
	m := map[string]string{"Secret": "secret_file", "Ports": "ports", "Files": "files", "Dir": "dir", "Rate": "rate", "TLS": "tls", "Timing": "timing", "Tick": "timing.tick", "Election": "timing.election", "CloseTimeout": "CloseTimeout"}
	for _, k := range keys {
		if k.group() != k.path {
			continue
		}
		field := ""
		for part := range strings.SplitSeq(k.path, "_") {
			field += strings.ToUpper(part[:1]) + part[1:]
		}
		m[strings.NewReplacer("Wal", "WAL", "Ttl", "TTL").Replace(field)] = k.path
	}
	return m
}()

var fieldWord = regexp.MustCompile(`\b[A-Z][A-Za-z]+\b`)

// explain rewrites an error of package node for the author of the configuration file. It replaces
// Go field names with the file's keys, and adds where each of these keys was set.
func (s *settings) explain(err error) error {
	var p *problem.Error
	if !errors.As(err, &p) {
		return err
	}
	told := *p
	var where []string
	for _, text := range []*string{&told.What, &told.Why, &told.Do} {
		*text = fieldWord.ReplaceAllStringFunc(*text, func(word string) string {
			path, ok := fields[word]
			if !ok {
				return word
			}
			return path
		})
	}
	for _, k := range keys {
		if origin := s.origins[k.path]; origin != "" && strings.Contains(" "+told.What+" ", " "+k.group()+" ") {
			where = append(where, k.path+" is set in "+origin)
		}
	}
	if len(where) > 0 {
		told.Why += " (" + strings.Join(where, ", ") + ")"
	}
	return &coded{codeMend, &problem.Error{Problem: told.Problem, Err: err}}
}
