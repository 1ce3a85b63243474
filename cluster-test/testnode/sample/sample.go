// Package sample gives cluster-test what it needs of node/internal/sample.
package sample

import "github.com/quorate/quorate/node/internal/sample"

var Missing = sample.Missing
