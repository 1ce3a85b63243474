package disk

import (
	"fmt"
	"os"
	"strings"
)

const descriptorDir = "/proc/self/fd/"

// DescriptorPath returns a path that opens f even after it has been unlinked or hidden by a mount. It needs Linux's /proc.
func DescriptorPath(f *os.File) (path string, ok bool) {
	path = fmt.Sprint(descriptorDir, f.Fd())
	_, err := os.Readlink(path)
	return path, err == nil
}

// OriginalPath returns the path by which the file of a [DescriptorPath] was opened. It returns any other path unchanged.
func OriginalPath(path string) string {
	if !strings.HasPrefix(path, descriptorDir) {
		return path
	}
	target, err := os.Readlink(path)
	if err != nil {
		return path
	}
	return strings.TrimSuffix(target, " (deleted)")
}
