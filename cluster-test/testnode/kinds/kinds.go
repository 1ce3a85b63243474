// Package kinds gives cluster-test what it needs of node/internal/kinds.
package kinds

import "github.com/quorate/quorate/node/internal/kinds"

var (
	All     = kinds.All
	IsClaim = kinds.IsClaim
)
