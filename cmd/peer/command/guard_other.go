//go:build !linux

package command

import (
	"context"
	"errors"

	"github.com/quorate/quorate/node"
)

var errNotLinux = errors.New("only Linux reports when all children of a program have exited")

func (c *call) guard(*node.Guard) error {
	return failure(1, "CMD cannot be guarded", errNotLinux.Error(), "run it without peer guard")
}

func checkAloneInCgroup(context.Context) error { return errNotLinux }
