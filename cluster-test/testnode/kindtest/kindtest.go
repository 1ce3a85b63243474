// Package kindtest gives cluster-test what it needs of node/internal/kinds/kindtest.
package kindtest

import "github.com/quorate/quorate/node/internal/kinds/kindtest"

var Use = kindtest.Use
