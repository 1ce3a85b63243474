package datadir

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestVolumeRecordFormat(t *testing.T) {
	golden, err := os.ReadFile("testdata/volumes-1.json")
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"/var/lib/peer": "/var/lib/peer", "/var/lib/peer-files": "/"}
	if written, _ := json.Marshal(volumeRecord{1, want}); string(written) != string(golden) {
		t.Errorf("the record is written as %s", written)
	}
	for name, inData := range map[string]string{"corrupt": `{"v":1,"poi`, "of a newer version": `{"v":2,"points":{}}`} {
		d := Dir{Path: t.TempDir(), FilesDir: t.TempDir()}
		os.WriteFile(d.join(volumesName), []byte(inData), 0o600)
		os.WriteFile(filepath.Join(d.FilesDir, volumesName), golden, 0o600)
		if got := d.readVolumeRecord(); !maps.Equal(got, want) {
			t.Errorf("beside a record that is %s: %v", name, got)
		}
	}
}
