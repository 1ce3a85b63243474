package raftport

import (
	"testing"

	"github.com/quorate/quorate/internal/leaktest"
	"github.com/quorate/quorate/internal/parallel"
)

func TestMain(m *testing.M) { leaktest.Main(parallel.Tests{M: m}) }
