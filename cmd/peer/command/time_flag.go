package command

import (
	"flag"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/duration"
)

// timeFlag is a duration flag that accepts the same syntax as the configuration file.
// cli.DurationFlag accepts neither days nor spaces.
type timeFlag struct{ *cli.DurationFlag }

// timeFlags replaces each cli.DurationFlag in flags with a timeFlag.
func timeFlags(flags []cli.Flag) []cli.Flag {
	for i, f := range flags {
		if f, is := f.(*cli.DurationFlag); is {
			flags[i] = timeFlag{f}
		}
	}
	return flags
}

func (f timeFlag) Apply(set *flag.FlagSet) error {
	if err := f.DurationFlag.Apply(set); err != nil {
		return err
	}
	for _, name := range f.Names() {
		given := set.Lookup(name)
		given.Value = timeValue{given.Value}
	}
	return nil
}

// timeValue converts a duration to the syntax that cli.DurationFlag accepts.
type timeValue struct{ flag.Value }

func (v timeValue) Set(text string) error {
	d, err := duration.Parse(text)
	if err != nil {
		return err
	}
	return v.Value.Set(d.String())
}
