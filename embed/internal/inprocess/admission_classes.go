package inprocess

// A classID names one priority class of writes. Each class has its own permits, so a flood of one class does not keep
// out the others.
type classID int

const (
	classData     classID = iota // all other writes
	classDraining                // writes that free space; see space.Reserve
	classClaims                  // writes of keys on a lease
	classGrants                  // new leases
	classReleases                // small deletes of single keys, and revocations
	classCluster                 // small writes of the cluster's own keys
	classCount
)

func (id classID) String() string {
	return [classCount]string{"data", "draining", "claims", "grants", "releases", "cluster"}[id]
}

// neverRejected reports whether the class's writes are never rejected for overload. While there is a leader, such a
// write waits until its caller gives up. Two classes need this:
//   - classReleases: etcd's own lock does not retry a rejected delete. The lock's key would remain without a holder.
//   - classCluster: one of these writes records which application owns a lease. If that write were rejected, the lease
//     would remain without an owner.
func (id classID) neverRejected() bool { return id >= classReleases }

const (
	permitBytes = 8 << 10 // a write takes one permit, plus one per permitBytes
	permitOps   = 16      // plus one per permitOps operations
)

// classify returns the priority class of a write of keys, and how many permits it takes. size is in bytes.
func classify(w writeCounts, size int, mayUseReserve bool) (id classID, permits int) {
	writes := w.puts + w.deletes
	permits = 1 + size/permitBytes + writes/permitOps
	switch small := size < permitBytes && w.ranges == 0; {
	case small && w.deletes > 0 && w.withdrawals == w.puts:
		return classReleases, permits
	case small && w.internal == writes:
		return classCluster, permits
	case w.leased > 0 && w.leased == w.puts && !w.isCommit: // a commit is data, although its marker and rows may have leases
		return classClaims, permits
	case mayUseReserve:
		return classDraining, permits
	}
	return classData, permits
}
