package app

import (
	"context"
	"errors"

	"github.com/quorate/quorate/node"
)

// GuardArg makes a program that calls Main the guard of the data directory that follows.
const GuardArg = "app-guard"

// guard frees the locks of the dead application, which had started no children.
func guard(dir string) error {
	g := node.NewGuard(dir)
	defer g.Close()
	left, err := g.Take()
	if err != nil {
		return err
	}
	if left.Empty() {
		left.Drop()
		return errors.New("it held nothing")
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return left.Release(ctx)
}
