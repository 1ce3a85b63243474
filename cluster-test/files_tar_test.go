package clustertest

import (
	"archive/tar"
	"strings"
)

// oneFile is a tar stream with one file of that text.
func oneFile(text string) string {
	var b strings.Builder
	w := tar.NewWriter(&b)
	w.WriteHeader(&tar.Header{Name: "f", Mode: 0o644, Size: int64(len(text))})
	w.Write([]byte(text))
	w.Close()
	return b.String()
}
