package inprocess

// A laneID names one kind of writes. Each kind has places of its own at the door, so a flood of one
// kind does not keep out the others.
type laneID int

const (
	laneData     laneID = iota // all other writes
	laneDraining               // writes that free space; see space.Reserve
	laneClaims                 // writes of keys on a lease
	laneGrants                 // new leases
	laneReleases               // small deletes of single keys, and revocations
	laneCluster                // small writes of the cluster's own keys
	laneCount
)

func (l laneID) String() string {
	return [laneCount]string{"data", "draining", "claims", "grants", "releases", "cluster"}[l]
}

// patient reports whether the lane's writes are never refused, and wait for as long as their caller
// does. etcd's own lock does not repeat a refused delete, so its key would stay without a holder.
// An application's lease would stay without the key that says whose it is.
func (l laneID) patient() bool { return l >= laneReleases }

const (
	placeBytes = 8 << 10 // a write takes one place, and one more for so many bytes
	placeOps   = 16      // and one more for so many operations
)

// laneOf returns the lane of a write of keys, and how many places it takes. size is in bytes.
func laneOf(w contents, size int, marked bool) (l laneID, places int) {
	writes := w.puts + w.deletes
	places = 1 + size/placeBytes + writes/placeOps
	switch small := size < placeBytes && w.ranges == 0; {
	case small && w.deletes > 0 && w.voids == w.puts:
		return laneReleases, places
	case small && w.own == writes:
		return laneCluster, places
	case w.leased > 0 && w.leased == w.puts:
		return laneClaims, places
	case marked:
		return laneDraining, places
	}
	return laneData, places
}
