//go:build !linux

package command

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/node"
)

var errNotLinux = fmt.Errorf("%w: only Linux reports when all children of a program have exited", errors.ErrUnsupported)

func (c *call) guard(*node.Guard) error {
	return unsupported("CMD cannot be guarded", errNotLinux.Error(), "run it without peer guard")
}

func checkAloneInCgroup(context.Context) error { return errNotLinux }
