package command

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/etcdconf"
)

func configFromEtcdCommand() *cli.Command {
	return command(&cli.Command{
		Name: "from-etcd", Usage: "translate an etcd configuration", ArgsUsage: "[FILE]",
		Description: "Run it as root on each of etcd's hosts, while etcd runs. It reads that process's arguments,\n" +
			"environment, mounts and members, also in a container. The comments of the result name each\n" +
			"setting that has no meaning here, and what you must decide. Nothing is run or changed.\n\n" +
			"For an etcd that does not run, FILE is its environment file, its systemd unit, its YAML, a\n" +
			"script that starts it, or the manifest of its static pod; - reads standard input. A variable\n" +
			"that FILE does not set is taken from the environment. If FILE leaves open where the data\n" +
			"is, the result has no command for the import.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "app", Value: "etcd", Usage: "call the application `NAME`"},
			&cli.IntFlag{Name: "pid", Usage: "ask the etcd that runs as the process `PID`", DefaultText: "the only one on this host"},
		},
	}, runConfigFromEtcd)
}

func runConfigFromEtcd(c *call) error {
	file := expandPathArg(c.arg(0))
	app := trimInput(c.flags.String("app"))
	pid := c.flags.Int("pid")
	switch {
	case file == "" && len(c.line.Operands) > 0:
		return c.usage("FILE is empty", "an unset variable may be the cause")
	case c.flags.IsSet("pid") && (file != "" || pid < 1):
		return c.usage("--pid takes the ID of etcd's process, and no FILE", "name one of the two, or neither")
	case !appName.MatchString(app):
		return c.usage("no application can be called "+quoteRedacted(app), "--app takes 1 to 32 characters from a-z, 0-9 and -")
	}
	var settings *etcdconf.Settings
	var err error
	if file == "" {
		settings, err = etcdconf.ReadProcess(c.ctx, pid)
	} else {
		settings, err = c.readEtcdFile(file)
	}
	var yaml string
	var warnings []string
	if err == nil {
		yaml, warnings, err = settings.Translate(app)
	}
	if errors.Is(err, etcdconf.ErrConfig) {
		return &codedError{codeConfig, err}
	} else if err != nil {
		return err
	}
	for _, w := range warnings {
		c.logf("%s", w)
	}
	return c.printf("%s", yaml)
}

func (c *call) readEtcdFile(file string) (*etcdconf.Settings, error) {
	var text []byte
	var err error
	if file == "-" {
		file = "standard input"
		text, err = io.ReadAll(io.LimitReader(c.stdin(), maxConfig))
	} else {
		text, err = c.readConfig(file)
	}
	if err != nil {
		return nil, c.unlessInterrupted(configError(printable(file)+" cannot be read", err.Error(),
			"name etcd's configuration, and run the command as a user who may read it"))
	}
	host, _ := os.Hostname() // only for %H and $HOSTNAME
	settings, err := etcdconf.Read(file, text, etcdconf.Machine{ReadFile: readConfig, Glob: filepath.Glob, LookupEnv: os.LookupEnv, Hostname: host})
	if err == nil {
		settings.CompareWithRunning()
	}
	return settings, err
}
