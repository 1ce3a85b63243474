package judge

import (
	"slices"
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestFilesRules(t *testing.T) {
	op := func(kind string, at, id, number int64, result history.Result) history.Op {
		return history.Op{Process: "n1.1", Kind: kind, Call: at, Return: at + 1, N: id, Fence: number, Result: result}
	}
	sound := []history.Op{
		op(FilesPut, 10, 7, 1, history.OK), op(FilesRead, 20, 7, 1, history.OK),
		op(FilesPut, 30, 8, 0, history.Unknown), op(FilesRead, 40, 8, 2, history.OK),
		op(FilesPut, 50, 9, 0, history.No), op(FilesPut, 60, 10, 4, history.OK),
	}
	if v := Files(sound); len(v.Violations)+len(v.Missing) > 0 {
		t.Fatalf("a sound history: %v", v)
	}
	for rule, more := range map[string]history.Op{
		"a reader never sees half a directory":             op(FilesRead, 70, 10, 4, history.No),
		"a number stands for one directory":                op(FilesPut, 31, 11, 2, history.OK),
		"versions grow":                                    op(FilesPut, 70, 11, 3, history.OK),
		"after a put has failed, the former version stays": op(FilesRead, 70, 9, 3, history.OK),
		"a put counts once":                                op(FilesRead, 70, 10, 5, history.OK),
		"a machine never goes back to an older version":    op(FilesRead, 70, 7, 1, history.OK),
	} {
		if v := Files(append(slices.Clone(sound), more)); len(v.Violations) != 1 || v.Violations[0].Rule != rule {
			t.Errorf("%s: %v", rule, v.Violations)
		}
	}
}
