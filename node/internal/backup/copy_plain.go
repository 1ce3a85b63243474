package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/datadir"
)

// plainCopies are the unencrypted snapshots that lie beside encrypted copies, and that retention will never delete.
type plainCopies struct {
	dir   *Directory
	names []string
}

// findPlain lists the plain snapshots in the directory, except for those that will expire.
func (d *Directory) findPlain(receipts string, job Job) plainCopies {
	var retained copyOrder
	if d.keep > 0 { // retention spares a copy whose records cannot be read
		own, _ := d.listOwn(receipts, datadir.Snapshot{}, job)
		retained, _, _ = readOrder(receipts, own)
	}
	found := plainCopies{dir: d}
	all, _ := datadir.ListSnapshots(d.path) // the next copy tries again
	for _, s := range all {
		expires := func(c orderedCopy) bool { return c.Name() == s.Name() && !retained.endsHistory(c) }
		hasTwin := d.pathOf(s.Name()) != filepath.Join(d.path, s.Name()) // then the receipt is that of the encrypted file
		if hasTwin || !slices.ContainsFunc(retained, expires) {
			found.names = append(found.names, s.Name())
		}
	}
	return found
}

// remaining drops the copies that an operator has deleted. It accesses the directory only if there are any.
func (p plainCopies) remaining(ctx context.Context) plainCopies {
	if len(p.names) == 0 {
		return p
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	left, err := wait.RunDetached(ctx, p.dir.mutex, func() (plainCopies, error) {
		return plainCopies{p.dir, slices.DeleteFunc(slices.Clone(p.names), func(name string) bool {
			_, err := os.Lstat(filepath.Join(p.dir.path, name))
			return errors.Is(err, fs.ErrNotExist)
		})}, nil
	})
	if err != nil {
		return p
	}
	return left
}

func (p plainCopies) problem() problem.Problem {
	const maxNames = 3
	names := strings.Join(p.names[:min(len(p.names), maxNames)], ", ")
	if len(p.names) > maxNames {
		names += fmt.Sprintf(", and %d more", len(p.names)-maxNames)
	}
	return problem.Problem{
		Code: "snapshot-copies-plain",
		What: p.dir.path + " has backups that are not encrypted: " + names,
		Why:  "they show all data of their time, and retention will never delete them",
		Do: "test an encrypted backup with its private key; then delete the files that end in .db, or encrypt them with age; " +
			"if they belong to another cluster, give that one a directory of its own",
	}
}
