package command

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// A byteSize is a number of bytes in the configuration; -1 stands for the value "none".
type byteSize int64

var sizeForm = regexp.MustCompile(`^(\d+(?:\.\d+)?) *(?:([kmgt])(i?)b?|b)(/s)?$`)

// set reads a size such as 20GiB, 1.5 GB or none. A bare number is refused, since its unit is
// unclear.
func (b *byteSize) set(text string) bool {
	if text = strings.ToLower(text); text == "none" {
		*b = -1
		return true
	}
	m := sizeForm.FindStringSubmatch(text)
	if m == nil {
		return false
	}
	n, _ := strconv.ParseFloat(m[1], 64)
	if m[2] != "" {
		step := 1024.0 // a unit such as G also counts in steps of 1024, as in df and systemd
		if m[3] == "" && strings.Contains(text, "b") {
			step = 1000
		}
		n *= math.Pow(step, float64(strings.Index("kmgt", m[2])+1))
	}
	if n < 1 || n > 1<<60 {
		return false
	}
	*b = byteSize(n)
	return true
}

// String formats the size so that set can parse it. It returns "" for 0.
func (b byteSize) String() string {
	switch {
	case b == 0:
		return ""
	case b < 0:
		return "none"
	}
	n, unit := int64(b), "B"
	for _, next := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if n%1024 == 0 {
			n, unit = n/1024, next
		}
	}
	return fmt.Sprint(n, unit)
}
