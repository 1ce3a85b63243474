package command

import (
	"flag"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/duration"
)

// timeFlag is a flag for a length of time, which it reads as the configuration file does. The
// library's own flag knows no days, and refuses blanks.
type timeFlag struct{ *cli.DurationFlag }

// timeFlags replaces each of the library's duration flags with a timeFlag.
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

// timeValue converts a time to the form that the library reads.
type timeValue struct{ flag.Value }

func (v timeValue) Set(text string) error {
	d, err := duration.Parse(text)
	if err != nil {
		return err
	}
	return v.Value.Set(d.String())
}
