package page

import "fmt"

// A Machine is one box in the picture of the cluster. Each flag has a shape of its own, so the
// picture needs no colour.
type Machine struct {
	Name        string
	State       string   // such as leader, follower, learner or unreachable
	Notes       []string // such as "this node"
	Leader      bool
	Voter       bool
	Unreachable bool
	Unhealthy   bool // it has a fault of its own
}

// Database is the space that the member of this node uses, in bytes. The page has no bar if Quota is 0.
type Database struct {
	InUse int64
	Quota int64
}

// String returns a text such as "128.0 of 512 MiB (25%)".
func (d Database) String() string {
	return fmt.Sprintf("%.1f of %d MiB (%d%%)", float64(d.InUse)/(1<<20), d.Quota>>20, 100*d.InUse/max(d.Quota, 1))
}
