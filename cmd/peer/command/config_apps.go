package command

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/cmd/peer/internal/yamltext"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/node"
)

// appFields are the keys of one application.
var appFields = []string{
	"port", "listen", "group", "quota", "files", "ca_file", "cert_file", "key_file", "password_file", "plain",
	"advertise", "moving", "max_request", "max_txn_ops", "zookeeper", "zookeeper_max_request",
	"zookeeper_max_session",
}

const (
	defaultAppQuota = 64 << 20
	defaultDatabase = 512 << 20
	maxDatabase     = 8 << 30
)

// setApps reads the applications from a YAML mapping whose keys are their names. at
// returns the position of a YAML node, for error messages.
func (k configKey) setApps(s *daemonConfig, origin string, all *yaml.Node, at func(*yaml.Node) string) error {
	if all.Kind != yaml.MappingNode {
		return k.valueError(origin, "has the wrong type", "it takes the names of applications, each followed by its keys or by {}")
	}
	var apps []node.App
	for i := 0; i+1 < len(all.Content); i += 2 {
		name, fields := all.Content[i], all.Content[i+1]
		if name.Kind != yaml.ScalarNode || (fields.Kind != yaml.MappingNode && fields.Tag != "!!null") {
			return k.valueError(at(name), "has "+quoteRedacted(name.Value)+" with the wrong type",
				"an application takes the keys "+strings.Join(appFields, ", "))
		}
		a, seen := node.App{Name: trimInput(name.Value)}, map[string]bool{}
		for j := 0; j+1 < len(fields.Content); j += 2 {
			field, value := fields.Content[j], fields.Content[j+1]
			text := value.Value
			if value.Kind != yaml.ScalarNode || value.Tag == "!!null" {
				text = ""
			}
			if field.Value == "advertise" && value.Kind == yaml.SequenceNode {
				var list []string
				if value.Decode(&list) == nil {
					text = strings.Join(list, ",")
				}
			}
			if err := k.setAppField(&a, seen, at(field), field.Value, text); err != nil {
				return err
			}
		}
		apps = append(apps, a)
	}
	s.storeApps(origin, apps)
	return nil
}

// setAppsText reads the applications from a variable or a flag. The text is like "patroni port=2379
// group=postgres,shop", or is the file's YAML in one line.
func (k configKey) setAppsText(s *daemonConfig, origin, text string) error {
	if !utf8.ValidString(text) {
		return k.valueError(origin, "is "+quoteRedacted(text), "it is not UTF-8; convert it with iconv")
	}
	if strings.HasPrefix(text, "{") {
		var doc yaml.Node
		if err := yaml.Unmarshal([]byte(text), &doc); err != nil || len(doc.Content) != 1 {
			return k.valueError(origin, "is "+quoteRedacted(text), "it begins like YAML, but is not valid YAML")
		}
		return k.setApps(s, origin, doc.Content[0], func(*yaml.Node) string { return origin })
	}
	var apps []node.App
	for item := range strings.SplitSeq(text, ",") {
		words := strings.Fields(item)
		if text == "" {
			break
		}
		if len(words) == 0 || strings.Contains(words[0], "=") {
			return configError(origin+": apps has an application without a name", "commas separate applications, and spaces separate their keys",
				`write it as in "patroni port=2379 group=postgres,shop"`)
		}
		a, seen := node.App{Name: trimInput(words[0])}, map[string]bool{}
		for _, word := range words[1:] {
			field, value, _ := strings.Cut(word, "=")
			if err := k.setAppField(&a, seen, origin, field, value); err != nil {
				return err
			}
		}
		apps = append(apps, a)
	}
	s.storeApps(origin, apps)
	return nil
}

// setAppField sets one field of a. It refuses an empty value: an empty group, for example, would
// open the port to all users.
func (k configKey) setAppField(a *node.App, seen map[string]bool, origin, field, value string) (err error) {
	value = trimInput(value)
	bad := func(what, why string) error {
		return k.valueError(origin, "has "+quoteRedacted(a.Name)+" with "+what, why)
	}
	switch {
	case !slices.Contains(appFields, field):
		return bad("the unknown key "+quoteRedacted(field), cmdline.SuggestOrList(field, appFields))
	case seen[field]:
		return bad(field+" twice", "each key may be given only once")
	case value == "":
		return bad("no value for "+field, "it takes one value; an unset variable may be the cause")
	}
	seen[field] = true
	switch field {
	case "port":
		if a.Port, err = strconv.Atoi(value); err != nil || a.Port == 0 {
			return bad("the port "+quoteRedacted(value), `it takes a number from 1 to 65535; an address belongs in "listen"`)
		}
	case "zookeeper":
		if a.ZooKeeper, err = strconv.Atoi(value); err != nil || a.ZooKeeper == 0 {
			return bad("the port "+quoteRedacted(value), `zookeeper takes a number from 1 to 65535; an address belongs in "listen"`)
		}
	case "zookeeper_max_request":
		var ok bool
		if a.ZooKeeperMaxRequest, ok = text.ParseSize(value); !ok {
			return bad(field+" "+quoteRedacted(value), "it takes a number above 0 and a unit, such as 4MiB")
		}
	case "zookeeper_max_session":
		if a.ZooKeeperMaxSession, err = text.ParseDuration(value); err != nil || a.ZooKeeperMaxSession <= 0 {
			return bad(field+" "+quoteRedacted(value), "it takes a number above 0 and a unit, such as 90s; ZooKeeper's maxSessionTimeout is in ms")
		}
	case "ca_file", "cert_file", "key_file", "password_file":
		to := map[string]*string{"ca_file": &a.CAFile, "cert_file": &a.CertFile, "key_file": &a.KeyFile, "password_file": &a.PasswordFile}[field]
		if *to, err = expandPath(value); err != nil || *to == "" {
			return bad(field+" "+quoteRedacted(value), "it takes the path of a file")
		}
	case "plain":
		a.Plain = value
	case "advertise":
		a.Advertise = value
	case "moving":
		var ok bool
		if a.Moving, ok = parseBool(value); !ok {
			return bad("moving "+quoteRedacted(value), "it takes true or false")
		}
	case "max_request":
		var ok bool
		if a.MaxRequest, ok = text.ParseSize(value); !ok {
			return bad("max_request "+quoteRedacted(value), "it takes a number above 0 and a unit, such as 4MiB")
		}
	case "max_txn_ops":
		if a.MaxTxnOps, err = strconv.Atoi(value); err != nil || a.MaxTxnOps == 0 {
			return bad("max_txn_ops "+quoteRedacted(value), "it takes a number from 128 to 16384")
		}
	case "listen":
		a.Listen = unbracketed(value)
	case "group":
		a.Group = value
	case "files":
		if !(*byteSize)(&a.Files).set(value) {
			return bad("files of "+quoteRedacted(value), "it takes a number above 0 and a unit, such as 2GiB")
		}
	case "quota":
		var ok bool
		if a.Quota, ok = text.ParseSize(value); !ok {
			return bad("the quota "+quoteRedacted(value), "it takes a number above 0 and a unit, such as 64MiB")
		}
	}
	return nil
}

func parseBool(text string) (on, ok bool) {
	switch strings.ToLower(text) {
	case "true", "yes", "on", "1":
		return true, true
	case "false", "no", "off", "0":
		return false, true
	}
	return false, false
}

// unbracketed returns fd00::1 for [fd00::1].
func unbracketed(address string) string {
	if m := bracketed.FindStringSubmatch(address); m != nil {
		return m[1]
	}
	return address
}

var bracketed = regexp.MustCompile(`^\[([0-9a-fA-F:.]+)\]$`)

func (s *daemonConfig) storeApps(origin string, apps []node.App) {
	s.Apps, s.origins["apps"] = apps, origin
}

// quotaWarning returns a warning if the applications' quotas do not fit into the database, or "".
func (s *daemonConfig) quotaWarning() string {
	var sum float64
	for _, a := range s.Apps {
		sum += float64(cmp.Or(a.Quota, defaultAppQuota))
	}
	if capacity := cmp.Or(s.Database, defaultDatabase) / 4 * 3; sum > float64(capacity) && s.origins["apps"] != "" {
		return fmt.Sprintf(`%s: the quotas of "apps" add up to %.0f MiB, and the database has %d MiB for applications; `+
			`once that space is full, no application can write, unless you raise "database"`,
			s.origins["apps"], sum/(1<<20), capacity>>20)
	}
	return ""
}

// appsText formats the applications as one line of YAML, for the configuration file.
func appsText(apps []node.App) string {
	var all []string
	for _, a := range apps {
		var fields []string
		if a.Port != 0 {
			fields = append(fields, "port: "+strconv.Itoa(a.Port))
		}
		if a.Listen != "" {
			fields = append(fields, "listen: "+yamltext.Scalar(a.Listen))
		}
		if a.Group != "" {
			fields = append(fields, "group: "+yamltext.Scalar(a.Group))
		}
		if a.Quota != 0 {
			fields = append(fields, "quota: "+text.ExactSize(a.Quota))
		}
		if a.Files != 0 {
			fields = append(fields, "files: "+byteSize(a.Files).String())
		}
		for _, f := range [][2]string{
			{"ca_file", a.CAFile}, {"cert_file", a.CertFile}, {"key_file", a.KeyFile},
			{"password_file", a.PasswordFile}, {"plain", a.Plain}, {"advertise", a.Advertise},
		} {
			if f[1] != "" {
				fields = append(fields, f[0]+": "+yamltext.Scalar(f[1]))
			}
		}
		if a.Moving {
			fields = append(fields, "moving: true")
		}
		if a.MaxRequest != 0 {
			fields = append(fields, "max_request: "+text.ExactSize(a.MaxRequest))
		}
		if a.MaxTxnOps != 0 {
			fields = append(fields, "max_txn_ops: "+strconv.Itoa(a.MaxTxnOps))
		}
		if a.ZooKeeper != 0 {
			fields = append(fields, "zookeeper: "+strconv.Itoa(a.ZooKeeper))
		}
		if a.ZooKeeperMaxRequest != 0 {
			fields = append(fields, "zookeeper_max_request: "+text.ExactSize(a.ZooKeeperMaxRequest))
		}
		if a.ZooKeeperMaxSession != 0 {
			fields = append(fields, "zookeeper_max_session: "+a.ZooKeeperMaxSession.String())
		}
		all = append(all, yamltext.Scalar(a.Name)+": {"+strings.Join(fields, ", ")+"}")
	}
	return "{" + strings.Join(all, ", ") + "}"
}
