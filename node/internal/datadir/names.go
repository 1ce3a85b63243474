package datadir

import (
	"slices"
	"strings"
)

// A category says what happens to a name in the data directory when the node gives up its data.
//
//	                     restore, take-over   reset   accept, unpair   unpair brings back
//	member's data        replaced             aside   aside            yes
//	identity             stays                aside   aside            yes
//	made anew            stays                aside   aside            no
//	copies of the data   stay                 stay    aside            yes
//	of the machine       stays                stays   stays
//
// Copies of the data stay at a reset, since the node normally gets the same data again: from its cluster,
// or from one of those very snapshots. If it gets other data, see [Foreign].
type category int

const (
	essential category = iota // the member's data, and the identity
	regenerated
	dataCopy
	machineLocal
)

// layout has every name in the data directory. Data is set aside in this order. The state file goes last,
// since it says which node the other files belong to.
var layout = []struct {
	name     string
	category category
}{
	{memberName, essential},
	{memberName + discardedSuffix, regenerated},
	{snapshotsName, dataCopy},
	{filesName, dataCopy}, // or FilesAt
	{leaseName, regenerated},
	{tlsName, regenerated},
	{secretName, essential},
	{stateName + corruptSuffix, regenerated},
	{stateCopyName, essential},
	{stateName, essential},

	{nextDir, machineLocal},     // each start finishes or removes it
	{pairedName, machineLocal},  // accept replaces it, and unpair removes it
	{retiredName, machineLocal}, // likewise
	{journalName, machineLocal}, // it tells who gave up the data, and what came before
	{repeatsName, machineLocal},
	{lockName, machineLocal},
	{aliveName, machineLocal},
	{guardName, machineLocal},
	{ownerName, machineLocal}, // if the directory of the log is the data directory itself
}

// namesOf returns the names that have one of these fates, in the order of the table.
func namesOf(wanted ...category) (names []string) {
	for _, f := range layout {
		if slices.Contains(wanted, f.category) {
			names = append(names, f.name)
		}
	}
	return names
}

// IsKnownName reports whether the fate of a name in the data directory is decided. Kept data and sockets stay.
func IsKnownName(name string) bool {
	return IsKept(name) || strings.HasSuffix(name, ".sock") || slices.Contains(namesOf(essential, regenerated, dataCopy, machineLocal), name)
}
