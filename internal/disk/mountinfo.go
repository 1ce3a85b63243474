package disk

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A Mount is a line of /proc/PID/mountinfo: it shows the directory Root of a Device at a mount Point.
// Options are those of its file system.
type Mount struct{ Device, Root, Point, Type, Source, Options string }

var octalEscape = regexp.MustCompile(`\\[0-3][0-7]{2}`)

func unescapeMount(field string) string {
	return octalEscape.ReplaceAllStringFunc(field, func(escape string) string {
		b, _ := strconv.ParseUint(escape[1:], 8, 8)
		return string([]byte{byte(b)})
	})
}

// ReadMounts parses a mountinfo file. It returns nothing if that cannot be read.
func ReadMounts(file string) (all []Mount) {
	text, _ := os.ReadFile(file)
	for line := range strings.Lines(string(text)) {
		f := strings.Split(line, " ")
		if dash := slices.Index(f, "-"); dash >= 5 && dash+2 < len(f) {
			options := unescapeMount(strings.TrimSpace(strings.Join(f[dash+3:], " ")))
			all = append(all, Mount{f[2], unescapeMount(f[3]), unescapeMount(f[4]), f[dash+1], unescapeMount(f[dash+2]), options})
		}
	}
	return all
}
