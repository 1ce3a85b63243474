package backup

import (
	"crypto/sha256"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/replace"
)

// Two clusters share a directory, and each retains two copies in it.
func TestKeepCopies(t *testing.T) {
	t.Parallel()
	data, vault := t.TempDir(), t.TempDir()
	into := NewDirectory(vault, 2).Copy
	name := func(revision int64, saved bool) string {
		return datadir.Snapshot{Revision: revision, Saved: saved}.Name()
	}
	for _, step := range []struct {
		what     string
		cluster  uint64
		revision int64
		want     string
	}{
		{"by no node", 0, 1, "1"},
		{"of the other cluster", 2, 2, "1 2"},
		{"saved", 1, 3, "1 2 3"},
		{"", 1, 4, "1 2 3 4"},
		{"", 1, 5, "1 2 3 4 5"},
		{"damaged", 1, 6, "1 2 3 4 5"},
		{"", 1, 7, "1 2 3 5 7"},
		{"of a member that lags", 1, 4, "1 2 3 4 7"},
		{"the other cluster takes that name", 2, 4, "1 2 3 4 7"},
		{"", 1, 8, "1 2 3 4 7 8"},
		{"after a person has deleted the newest", 1, 9, "1 2 3 4 7 9"},
		{"", 1, 20, "1 2 3 4 9 20"},
		{"after a set-back", 1, 10, "1 2 3 4 10 20"},
		{"", 1, 11, "1 2 3 4 10 11 20"},
		{"", 1, 21, "1 2 3 4 11 20 21"},
		{"", 1, 22, "1 2 3 4 20 21 22"},
	} {
		s := replace.Snapshot{Saved: step.what == "saved"}
		s.Name = name(step.revision, s.Saved)
		s.Path = filepath.Join(data, s.Name)
		content := fmt.Append(nil, step.cluster, step.revision)
		sum := sha256.Sum256(content)
		if step.what == "damaged" {
			content[0]++
		}
		if strings.Contains(step.what, "deleted") {
			os.Remove(filepath.Join(vault, name(8, false)))
		}
		if err := os.WriteFile(s.Path, append(content, sum[:]...), 0o600); err != nil {
			t.Fatal(err)
		}
		job := Job{Cluster: step.cluster, Log: slog.New(slog.DiscardHandler)}
		if strings.Contains(step.what, "lags") {
			job.Node = "other"
		}
		err := into(job.With(t.Context()), s)
		files, _ := datadir.ListSnapshots(vault)
		got := ""
		for _, f := range files {
			got = fmt.Sprint(f.Revision, " ", got)
		}
		if got != step.want+" " || (err != nil) != (step.what == "damaged") {
			t.Fatalf("after copy %d (%s): %v; the directory has %s, want %s", step.revision, step.what, err, got, step.want)
		}
	}
}
