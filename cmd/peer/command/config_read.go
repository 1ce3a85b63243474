package command

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/zookeeper"
)

// fromCredential is the origin of a secret that systemd handed over.
const fromCredential = "LoadCredential"

// maxConfig bounds a configuration file, in bytes.
const maxConfig = 1 << 20

// configFlags are the flags of the commands that read a configuration.
func configFlags() []cli.Flag {
	flags := []cli.Flag{&cli.StringFlag{Name: "config", Usage: "read the configuration `FILE`", DefaultText: defaultConfig + ", if it exists", TakesFile: true}}
	for _, k := range keys {
		if k.takes == "" {
			flags = append(flags, &cli.BoolFlag{Name: k.flag(), Usage: k.usage, DisableDefaultText: true})
			continue
		}
		flags = append(flags, keyFlag{&cli.StringFlag{Name: k.flag(), Usage: k.usage}, k})
	}
	return flags
}

// A keyFlag is the command-line flag for a configuration key.
type keyFlag struct {
	*cli.StringFlag
	key key
}

// String is the flag's line in the help.
func (f keyFlag) String() string {
	line := "--" + f.Name + " " + f.key.takes + "\t" + f.Usage
	if f.key.fallback != "" {
		line += " (default: " + f.key.fallback + ")"
	}
	return line
}

// settings reads the configuration: the file, then the environment, then the flags. Later sources
// override earlier ones. The flags in others mean something else in this command.
func (c *call) settings(others ...string) (*settings, error) {
	s := &settings{origins: map[string]string{}}
	file, chosen := defaultConfig, c.flags.IsSet("config")
	if chosen {
		file = c.path("config")
	}
	text, err := readConfig(file)
	switch {
	case err == nil:
		s.base = file
		if err := s.readFile(file, text); err != nil {
			return nil, err
		}
	case chosen || !errors.Is(err, fs.ErrNotExist):
		return nil, mend("the configuration "+file+" cannot be read", err.Error(), "make it readable for this user, or name another file with --config")
	}
	before := cmp.Or(s.Socket, DefaultSocket)
	if err := s.readEnv(os.Environ()); err != nil {
		return nil, err
	}
	moved := s.origins["socket"] == envSocket && s.Socket != before
	for _, k := range keys {
		if !c.flags.IsSet(k.flag()) || slices.Contains(others, k.flag()) {
			continue
		}
		text := c.flags.String(k.flag())
		if err := k.set(s, "--"+k.flag(), k.split(text)); err != nil {
			return nil, c.badFlag(err)
		}
	}
	if moved && s.origins["socket"] == envSocket {
		s.remarks = append(s.remarks, remark{path: "socket", text: envSocket + " puts the control socket of this node at " + plain(s.Socket) + " instead of " + plain(before) + "; if you set it only for other commands, unset it"})
	}
	return s, nil
}

// badFlag turns the error about a flag's invalid value into a usage error.
func (c *call) badFlag(err error) error {
	var p *problem.Error
	if errors.As(err, &p) {
		return c.usage(p.What, p.Why)
	}
	return err
}

func readConfig(file string) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var b bytes.Buffer
	if n, err := io.Copy(&b, io.LimitReader(f, maxConfig+1)); err != nil {
		return nil, err
	} else if n > maxConfig {
		return nil, fmt.Errorf("it is larger than %d bytes", maxConfig)
	}
	return b.Bytes(), nil
}

// readEnv reads the variables that begin with PEER_ into s. An empty variable counts as not set.
func (s *settings) readEnv(environ []string) error {
	env := map[string]string{}
	for _, pair := range environ {
		if name, value, _ := strings.Cut(pair, "="); strings.HasPrefix(name, envPrefix) && trimmed(value) != "" && !serviceLink(name, value) {
			env[name] = value
		}
	}
	for _, own := range []string{envKey, envItem, envSlot, envVersion, envStale, envFiles, envFilesVersion, envMessage, envMessagePath, envMessageMissed} {
		if env[own] != "" { // then PEER_SOCKET names the node with that lock, item, run or setting, not this one
			delete(env, envSocket)
		}
		delete(env, own)
	}
	delete(env, envFence)
	delete(env, envApp) // PEER_APP is for other commands, and does not configure a daemon
	var names []string
	for _, k := range keys {
		names = append(names, k.env())
		if text, ok := env[k.env()]; ok {
			delete(env, k.env())
			if err := k.set(s, k.env(), k.split(text)); err != nil {
				return err
			}
		}
	}
	var unknown []string
	for name := range env {
		unknown = append(unknown, name)
	}
	if len(unknown) == 0 {
		return nil
	}
	name := slices.Min(unknown)
	why := "the nearest is " + cmdline.Nearest(name, names)
	if text, ok := notKeys[strings.ToLower(strings.TrimPrefix(name, envPrefix))]; ok {
		why = text
	}
	return mend("the environment has the unknown variable "+name, why, "correct it, or unset "+name)
}

// linkName matches the variables by which Kubernetes, and Docker's links, tell a container about
// other services.
var linkName = regexp.MustCompile(`_SERVICE_(HOST|PORT(_.*)?)$|_PORT_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?$`)

// serviceLink reports whether Kubernetes or Docker set the variable, to describe a service called
// peer or peer-something. Such a variable begins with PEER_, but is not part of our configuration.
func serviceLink(name, value string) bool {
	scheme, _, ok := strings.Cut(value, "://")
	return linkName.MatchString(name) || strings.HasSuffix(name, "_PORT") && ok && slices.Contains([]string{"tcp", "udp", "sctp"}, scheme)
}

// split splits the value of a variable or a flag into list items. If the key takes no list, the
// result is the whole text.
func (k key) split(text string) []string {
	if !k.isList() {
		return []string{text}
	}
	text = unlisted(trimmed(text))
	if k.path != "join" {
		return strings.Split(text, ",")
	}
	if at := execEntry.FindStringSubmatchIndex(text); at != nil { // a command may contain spaces and commas
		before, command := strings.TrimRight(text[:at[2]], ",; \t\n"), text[at[2]:]
		if before == "" {
			return []string{command}
		}
		return append(k.split(before), command)
	}
	var texts []string
	for item := range strings.SplitSeq(dnsEntry.ReplaceAllString(strings.ReplaceAll(text, ";", ","), "$1"), ",") {
		if words := strings.Fields(item); len(words) > 0 {
			texts = append(texts, words...)
		} else {
			texts = append(texts, "")
		}
	}
	return texts
}

// unlisted removes the brackets around a list. A list has brackets if the user copied it from the
// configuration file. The brackets of an IPv6 address, such as [fd00::1], are kept.
func unlisted(text string) string {
	rest, opened := strings.CutPrefix(text, "[")
	rest, closed := strings.CutSuffix(rest, "]")
	if !opened || !closed || strings.IndexByte(rest, ']') < strings.IndexByte(rest, '[') {
		return text
	}
	if addr, err := netip.ParseAddr(rest); err == nil && addr.Is6() {
		return text
	}
	return rest
}

// complete adds the defaults, and refuses keys that contradict each other.
func (s *settings) complete() error {
	for _, k := range keys {
		if k.fallback == "" || s.origins[k.path] != "" || k.path == "base_port" && (len(s.Join) == 0 || s.Ports != nil) || k.path == "data_dir" && s.Client {
			continue
		}
		if err := k.set(s, "", []string{k.fallback}); err != nil {
			return err
		}
	}
	if err := s.weigh(); err != nil {
		return err
	}
	if len(s.Join) > 0 || s.secretFile != "" {
		if err := s.secret(); err != nil {
			return err
		}
	}
	if err := s.discovery(); err != nil {
		return err
	}
	if err := s.copying(); err != nil {
		return err
	}
	s.ZooKeeper = zookeeper.Serve
	filled, err := s.Config.Check()
	if err != nil {
		return s.explain(err)
	}
	s.Config = filled
	return s.checkDNSPort()
}

// secret finds the cluster secret: in the configured file, else in systemd's
// credential, else in the default file.
func (s *settings) secret() error {
	if dir := os.Getenv("CREDENTIALS_DIRECTORY"); s.secretFile == "" && dir != "" {
		file := filepath.Join(dir, credential)
		text, err := readConfig(file)
		if err == nil && string(text) == noCredential {
			err = fs.ErrNotExist
		}
		if err == nil {
			// The file's mode is not checked. systemd lets only this user read the file. But systemd does so
			// with an access control list, which makes the mode look too permissive.
			s.secretFile, s.origins["secret_file"] = file, fromCredential
			s.Secret = node.SecretText(string(text))
			return nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return mend("the credential "+file+" cannot be read", err.Error(), "see LoadCredential= of the unit")
		}
	}
	if s.secretFile == "" {
		s.secretFile = defaultSecret
	}
	s.Secret = node.SecretFile(s.secretFile)
	return nil
}
