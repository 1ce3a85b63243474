package problem_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/problem/field"
)

func TestRenameFields(t *testing.T) {
	const path = "/srv/DataDir/Files"
	cause := problem.Refuse(nil, "config", field.WALDir+" is "+path, "it is in "+field.DataDir, "chmod 0700 "+path+", or set "+field.FilesDir)
	const want = "WALDir is /srv/DataDir/Files: it is in DataDir; chmod 0700 /srv/DataDir/Files, or set Files.Dir"
	if cause.Error() != want {
		t.Errorf("a program reads %q", cause)
	}
	wrapper := &problem.Error{Problem: cause.(*problem.Error).Problem, Err: errors.Join(errors.ErrUnsupported, cause)}
	wrapper.Do += "; else empty " + path
	got := problem.RenameFields(wrapper, func(f problem.Field) string { return f.Key }).String()
	if got != "wal_dir is /srv/DataDir/Files: it is in data_dir; chmod 0700 /srv/DataDir/Files, or set files.dir; else empty /srv/DataDir/Files" {
		t.Errorf("with keys: %q", got)
	}
	if keys := problem.SubjectKeys(wrapper); !slices.Equal(keys, []string{"wal_dir"}) {
		t.Errorf("the error is about %q", keys)
	}
}
