package command

import (
	"time"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/recipes"
)

func checkTimeoutFlag() cli.Flag {
	return &cli.DurationFlag{Name: "check-timeout", Usage: "a health check fails after `D`; checks begin every 3s, or every D if that is longer", Value: time.Second}
}

// setCheckTimeout applies --check-timeout. check is nil without --check.
func (c *call) setCheckTimeout(check *recipes.Check) error {
	switch d := c.flags.Duration("check-timeout"); {
	case !c.flags.IsSet("check-timeout"):
	case check == nil:
		return c.usage("--check-timeout needs --check", "it limits that health check")
	case d <= 0:
		return c.usage("--check-timeout is "+d.String(), "it must be positive")
	default:
		check.Timeout, check.Interval = d, max(d, 3*time.Second)
	}
	return nil
}
