package command

import (
	"io"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/etcdconf"
)

func configFromEtcdCommand() *cli.Command {
	return command(&cli.Command{
		Name: "from-etcd", Usage: "print the configuration that corresponds to that of an etcd", ArgsUsage: "FILE",
		Description: "FILE is etcd's environment file, its systemd unit, its YAML, a script that starts it, or\n" +
			"the manifest of its static pod; - reads standard input. Run it on each of etcd's hosts.\n" +
			"The comments of the result name each setting that has no meaning here, and what you must\n" +
			"decide. A variable that FILE does not set is taken from the environment. Nothing is\n" +
			"run or changed.",
		Flags: []cli.Flag{&cli.StringFlag{Name: "app", Value: "etcd", Usage: "call the application `NAME`"}},
	}, runConfigFromEtcd)
}

func runConfigFromEtcd(c *call) error {
	file, app := givenPath(c.arg(0)), trimmed(c.flags.String("app"))
	switch {
	case file == "":
		return c.usage("FILE is empty", "an unset variable may be the cause")
	case !appName.MatchString(app):
		return c.usage("no application can be called "+shown(app), "--app takes 1 to 32 characters from a-z, 0-9 and -")
	}
	var text []byte
	var err error
	if file == "-" {
		file = "standard input"
		text, err = io.ReadAll(io.LimitReader(c.app.Reader, maxConfig))
	} else {
		text, err = readConfig(file)
	}
	if err != nil {
		return mend(plain(file)+" cannot be read", err.Error(), "name etcd's configuration, and run the command as a user who may read it")
	}
	host, _ := os.Hostname() // only for %H and $HOSTNAME
	settings, err := etcdconf.Read(file, text, etcdconf.Machine{ReadFile: readConfig, Glob: filepath.Glob, LookupEnv: os.LookupEnv, Hostname: host})
	if err != nil {
		return &coded{codeMend, err}
	}
	yaml, warnings, err := settings.Translate(app)
	if err != nil {
		return &coded{codeMend, err}
	}
	for _, w := range warnings {
		c.note("%s", w)
	}
	return c.printf("%s", yaml)
}
