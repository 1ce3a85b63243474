//go:build unix

package disk

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestMissingVolume(t *testing.T) {
	top, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	point, dir := top+"/a b", top+"/a b/acme"
	line := "UUID=1 " + top + `/a\040b/ ext4 noauto`
	root := Mount{Device: "8:1", Root: "/", Point: "/", Type: "ext4"}
	for _, tt := range []struct {
		name, fstab, recorded string
		mounts                []Mount
		missing               bool
	}{
		{"named by fstab", line, "", []Mount{root}, true},
		{"recorded", "", point, []Mount{root}, true},
		{"not named", "# " + line, "", []Mount{root}, false},
		{"a similar name", "UUID=1 " + top + "/a ext4", "", []Mount{root}, false},
		{"mounted", line, point, []Mount{{Device: "8:2", Root: "/", Point: point}, root}, false},
		{"another volume below it", line, "", []Mount{root, {Device: "8:2", Root: "/", Point: dir}}, false},
		{"bound from the same disk", line, "", []Mount{root, {Device: "8:1", Root: "/srv", Point: point}}, false},
		{"bound onto itself by a sandbox", line, "", []Mount{root, {Device: "8:1", Root: dir, Point: dir}}, true},
		{"bound onto itself by fstab", top + " " + top + " none bind", "", []Mount{root, {Device: "8:1", Root: top, Point: top}}, false},
		{"a nested subvolume", line, "", []Mount{root, {Device: "8:1", Root: point, Point: point, Type: "btrfs", Options: "rw,subvol=" + point}}, false},
		{"a sandbox on btrfs", line, "", []Mount{root, {Device: "8:1", Root: point, Point: point, Type: "btrfs", Options: "rw,subvol=/"}}, true},
		{"an idle automount", line, point, []Mount{root, {Device: "0:40", Root: "/", Point: point, Type: "autofs"}}, false},
		{"an overlay", line, point, []Mount{root, {Device: "0:41", Root: "/", Point: point, Type: "overlay"}}, false},
		{"a chroot", line, point, []Mount{{Device: "0:5", Root: "/", Point: "/proc"}}, false},
		{"in a container", line, point, []Mount{root, {Device: "8:2", Point: "/etc/hostname"}}, false},
		{"fstab mounts the hostname", line + "\n/data/name /etc/hostname none bind", "", []Mount{root, {Device: "8:2", Point: "/etc/hostname"}}, true},
		{"without /proc", line, point, nil, false},
	} {
		if got := newVolumes(tt.mounts, tt.fstab, false).Missing(dir, tt.recorded); (got != "") != tt.missing {
			t.Errorf("%s: %q is missing", tt.name, got)
		}
	}
	if err := os.Symlink(top, top+"/link"); err != nil {
		t.Fatal(err)
	}
	if newVolumes([]Mount{root}, "UUID=1 "+top+`/link/a\040b ext4`, false).Missing(dir, "") == "" {
		t.Error("a mount point that fstab names through a link is ignored")
	}
	if newVolumes([]Mount{root, {Device: "0:50", Point: top + "/link"}}, "", false).isLinkedAbove(dir, top+"/link/a b") {
		t.Error("an unrelated share, which may hang, was accessed")
	}
	if newVolumes([]Mount{root, {Device: "8:2", Point: "/etc/hostname"}}, line, true).Missing(dir, "") == "" {
		t.Error("a machine whose systemd has mounted the hostname counts as a container")
	}
}

func TestParseFstab(t *testing.T) {
	const text = "# /dev/a /old ext4\n\n  UUID=1\t/\text4 defaults 0 1\r\n/swapfile none swap sw\n/srv/ /srv none bind\n/dev/b /torn\n" +
		`nas:/x /mnt/\303\244\040b/ nfs`
	if got, want := parseFstab(text), []string{"/", "/mnt/ä b"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzParseFstab(f *testing.F) {
	f.Add("UUID=1 /a\\040b/ ext4 noauto 0 2\n# x /y z\n")
	f.Add("/a /a none bind\r\n\\134 /\\012 x")
	f.Fuzz(func(t *testing.T, text string) {
		for _, point := range parseFstab(text) {
			if !filepath.IsAbs(point) || point != filepath.Clean(point) {
				t.Errorf("the mount point %q", point)
			}
		}
		if points := parseFstab("#" + strings.ReplaceAll(text, "\n", "\n#")); len(points) > 0 {
			t.Errorf("comments name %q", points)
		}
	})
}
