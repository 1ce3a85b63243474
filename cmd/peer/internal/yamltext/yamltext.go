// Package yamltext formats values for a configuration file that is written line by line.
package yamltext

import (
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Scalar formats s as a YAML string. It leaves out the quotes only if YAML cannot misread s.
func Scalar(s string) string {
	const safe = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-"
	bare := s != "" && strings.Trim(s, safe) == "" && s[0] != '-'
	var v any
	if bare && yaml.Unmarshal([]byte(s), &v) == nil && v == any(s) {
		return s
	}
	return strconv.Quote(strings.ToValidUTF8(s, "\ufffd"))
}
