package datadir

import (
	"errors"
	"fmt"
	"os"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/disk"
)

// leftName is a marker beside that of [rules.RetainRemoved]: the member left at its own request. It identifies the
// member's last committed entry by index, term and checksum. Older versions ignore it.
const (
	leftName   = "left"
	leftFormat = "1 %d %d %d\n"
)

// MarkLeft records that the member has left gracefully, with that last committed entry. Call it after SetRetention.
func (d Dir) MarkLeft(last rules.Mark) error {
	return disk.WriteOwned(d.join(memberName, leftName), fmt.Appendf(nil, leftFormat, last.Index, last.Term, last.Sum), 0o600)
}

// PruneLeft deletes the data of members that left that cluster gracefully, if inHistory confirms their last entry. Data
// that it rejects is retained until an operator deletes it. The running member must have all of the cluster's data.
func (d Dir) PruneLeft(cluster uint64, inHistory func(rules.Mark) bool) error {
	var errs []error
	for _, name := range namesWithPrefix(d.Path, retainedPrefixFor(cluster)) {
		text, _ := os.ReadFile(d.join(name, leftName)) // a marker that cannot be read allows nothing
		var last rules.Mark
		_, err := fmt.Sscanf(string(text), leftFormat, &last.Index, &last.Term, &last.Sum)
		if err != nil || d.readRetention(name).policy != rules.RetainRemoved {
			continue
		}
		if inHistory(last) {
			errs = append(errs, d.RemoveRetained(name))
		} else {
			errs = append(errs, disk.WriteOwned(d.join(name, disputedName), nil, 0o600))
		}
	}
	return errors.Join(errs...)
}
