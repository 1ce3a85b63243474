package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/pki"
)

// In files written by a newer version, unknown fields are ignored, and an unknown format is rejected with advice.
func TestFilesOfNewerBuilds(t *testing.T) {
	leases := func(dir string) error { c, err := Dir{Path: dir}.ReadLeases(); return known(len(c.Leases) == 1, err) }
	alive := func(dir string) error {
		f, err := os.Open(filepath.Join(dir, aliveName))
		if err != nil {
			return err
		}
		defer f.Close()
		c, err := ReadAlive(f)
		return known(c.Cluster == "c", err)
	}
	restored := func(dir string) error {
		next := filepath.Join(dir, nextDir)
		if err := errors.Join(os.Mkdir(next, 0o700), os.Rename(filepath.Join(dir, manifestName), filepath.Join(next, manifestName))); err != nil {
			return err
		}
		err := Dir{Path: dir}.Install(rules.State{EtcdCluster: 7})
		if _, serr := os.Stat(next); err != nil && serr != nil {
			t.Error("restored data were removed that a newer version had ordered")
		}
		return err
	}
	for _, tt := range []struct {
		file, text string
		read       func(dir string) error
		refusal    string
	}{
		{leaseName, `{"format":1,"leases":[7],"new":{"a":1}}`, leases, ""},
		{leaseName, `{"format":2,"leases":[7]}`, leases, "update this program"},
		{aliveName, `{"format":1,"cluster":"c","new":{"a":1}}`, alive, ""},
		{aliveName, `{"format":2,"cluster":"c"}`, alive, "update this program"},
		{manifestName, `{"format":1,"etcd_cluster":"7","kept":"kept-x","new":{"a":1}}`, restored, ""},
		{manifestName, `{"format":2,"etcd_cluster":"7","kept":"kept-x"}`, restored, "start that version"},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, tt.file), []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		err := tt.read(dir)
		if (err == nil) != (tt.refusal == "") || (err != nil && !strings.Contains(err.Error(), tt.refusal)) {
			t.Errorf("%s with %s: %v, want %q", tt.file, tt.text, err, tt.refusal)
		}
		if tt.file == manifestName && err != nil && !errors.Is(err, embed.ErrVersion) {
			t.Errorf("%v is no %v", err, embed.ErrVersion)
		}
	}
}

func known(ok bool, err error) error {
	if err == nil && !ok {
		return errors.New("what is known was not read")
	}
	return err
}

// A guard may run in another directory than the program.
func TestGuardFindsCertificates(t *testing.T) {
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	got := absolutePaths(pki.Files{CAFile: "ca.pem", CertFile: "/etc/member.pem", KeyFile: "keys/member.key"})
	want := pki.Files{CAFile: filepath.Join(here, "ca.pem"), CertFile: "/etc/member.pem", KeyFile: filepath.Join(here, "keys", "member.key")}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, not %+v", got, want)
	}
}
