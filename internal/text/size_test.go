package text_test

import (
	"math"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/text"
)

func TestParseSize(t *testing.T) {
	for s, want := range map[string]int64{
		"4096": 4096, "7b": 7, "1 B": 1, "1k": 1 << 10, "1Ki": 1 << 10, "1KiB": 1 << 10, "1kB": 1000, " 512\tkib ": 512 << 10,
		"64 MB": 64e6, "128M": 128 << 20, "1G": 1 << 30, "1GB": 1e9, "2T": 2 << 40, "1TB": 1e12,
		"1.5GiB": 3 << 29, "1.5 GB": 15e8, "0.5k": 512, "1.9b": 1, "9223372036854775807": math.MaxInt64,
		"": 0, "0": 0, "0GiB": 0, "0.1b": 0, "-1k": 0, "1.5": 0, ".5k": 0, "1e3": 0, "1ib": 0, "1P": 0, "GiB": 0,
		"9223372036854775808": 0, "99999999999999GB": 0, "8388608.0TiB": 0, strings.Repeat("9", 400) + "k": 0,
	} {
		if got, ok := text.ParseSize(s); ok != (want > 0) || ok && got != want {
			t.Errorf("%q: %d, %v; want %d", s, got, ok, want)
		}
		if back, _ := text.ParseSize(text.ExactSize(want)); back != want {
			t.Errorf("%d is written as %s", want, text.ExactSize(want))
		}
	}
}

func TestFormatSize(t *testing.T) {
	for n, want := range map[int64]string{
		1:          "1B, 1 B, 1 KiB, 0.0 MiB",
		1 << 20:    "1MiB, 1024 KiB, 1 MiB, 1.0 MiB",
		3 << 19:    "1536KiB, 1536 KiB, 1536 KiB, 1.5 MiB",
		10<<20 + 1: "10485761B, 10 MiB, 11 MiB, 10.0 MiB",
		3 << 29:    "1536MiB, 1.5 GiB, 1536 MiB, 1536.0 MiB",
	} {
		if got := strings.Join([]string{text.ExactSize(n), text.Size(n), text.SizeRoundedUp(n), text.MiB(n)}, ", "); got != want {
			t.Errorf("%d: %s; want %s", n, got, want)
		}
	}
}
