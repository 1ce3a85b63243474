package api

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/recipes"
)

// A targetGroup is one element of what Prometheus reads by http_sd and file_sd.
type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// targets returns the instances that have an address, including those that do not serve, since
// these should be monitored too.
func targets(s recipes.ServiceInfo) []targetGroup {
	all := []targetGroup{}
	for _, in := range s.Instances {
		if in.Addr == recipes.NoAddr {
			continue
		}
		labels := map[string]string{
			"__meta_quorate_service": s.Name,
			"__meta_quorate_id":      in.ID,
			"__meta_quorate_zone":    in.Zone,
			"__meta_quorate_serving": strconv.FormatBool(in.Serves()),
		}
		for _, k := range slices.Sorted(maps.Keys(in.Metadata)) {
			labels["__meta_quorate_metadata_"+labelName(k)] = in.Metadata[k]
		}
		all = append(all, targetGroup{[]string{in.Addr}, labels})
	}
	return all
}

// labelName replaces each character that is not allowed in a label's name with _, as Prometheus'
// own service discoveries do.
func labelName(s string) string {
	return strings.Map(func(r rune) rune {
		if (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9') {
			return r
		}
		return '_'
	}, s)
}
