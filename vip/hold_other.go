//go:build !linux

package vip

import (
	"context"
	"errors"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes"
)

func hold(context.Context, *recipes.Client, string, Options) error {
	return problem.RefuseCause(ErrUnsupported, errors.ErrUnsupported, "vip-unsupported", "this system cannot hold a virtual IP",
		"only Linux can expire an address at a deadline", "run it on Linux 5.16 or later")
}
