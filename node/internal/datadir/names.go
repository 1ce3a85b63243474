package datadir

import (
	"slices"
	"strings"
)

// A fate says what happens to a name in the data directory when the node gives up its data.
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
type fate int

const (
	comesBack fate = iota // the member's data, and the identity
	madeAnew
	copies
	ofMachine
)

// fates has every name in the data directory. Data is set aside in this order. The state file goes last,
// since it says which node the other files belong to.
var fates = []struct {
	name string
	fate fate
}{
	{memberName, comesBack},
	{memberName + discardedEnd, madeAnew},
	{snapshotsName, copies},
	{filesName, copies}, // or FilesAt
	{leaseName, madeAnew},
	{tlsName, madeAnew},
	{secretName, comesBack},
	{stateName + damagedEnd, madeAnew},
	{stateCopyName, comesBack},
	{stateName, comesBack},

	{nextDir, ofMachine},     // each start finishes or removes it
	{pairedName, ofMachine},  // accept replaces it, and unpair removes it
	{retiredName, ofMachine}, // likewise
	{journalName, ofMachine}, // it tells who gave up the data, and what came before
	{repeatsName, ofMachine},
	{lockName, ofMachine},
	{aliveName, ofMachine},
	{guardName, ofMachine},
	{ownerName, ofMachine}, // if the directory of the log is the data directory itself
}

// namesOf returns the names that have one of these fates, in the order of the table.
func namesOf(wanted ...fate) (names []string) {
	for _, f := range fates {
		if slices.Contains(wanted, f.fate) {
			names = append(names, f.name)
		}
	}
	return names
}

// Knows reports whether the fate of a name in the data directory is decided. Kept data and sockets stay.
func Knows(name string) bool {
	return IsKept(name) || strings.HasSuffix(name, ".sock") || slices.Contains(namesOf(comesBack, madeAnew, copies, ofMachine), name)
}
