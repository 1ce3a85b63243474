package setting_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes/setting"
)

// Every later version must read the stored format. The golden file changes only with the format number.
func TestFormat(t *testing.T) {
	b, err := os.ReadFile("testdata/version.txt")
	if err != nil {
		t.Fatal(err)
	}
	full := settingform.Header{As: 4, At: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), By: "box1:77", Format: settingform.Format, Version: 17, Write: "ABC"}
	gone := settingform.Header{Deleted: true, Format: settingform.Format, Version: 18}
	if got := full.Encode([]byte(`{"RPS":5}`)) + "\n" + gone.Encode(nil); got != strings.TrimSuffix(string(b), "\n") {
		t.Errorf("it is written\n%s\nand stands there as\n%s", got, b)
	}
	if h, body, err := settingform.Decode([]byte(full.Encode([]byte(`{"RPS":5}`)))); h != full || string(body) != `{"RPS":5}` || err != nil {
		t.Errorf("read as %+v, %s, %v", h, body, err)
	}
	for _, bad := range []string{"", "x", `{"v":2,"version":1}` + "\n1"} {
		if _, _, err := settingform.Decode([]byte(bad)); err == nil {
			t.Errorf("%q is taken for a version", bad)
		}
	}
}

// No error advises overwriting what a newer version has written.
func TestVersionOfNewerBuild(t *testing.T) {
	runVirtual(t, func(t *testing.T, v *nodetest.VirtualNode, ctx context.Context) {
		c := v.Process("old").Recipes()
		must(c.Etcd().Put(ctx, settingform.CurrentRoot+"limits/now", `{"v":2,"version":7}`+"\n1"))
		_, err := setting.Get(ctx, c, "limits")
		if p, ok := errors.AsType[*problem.Error](err); !ok || p.Do != "update this program" {
			t.Errorf("%v", err)
		}
	})
}
