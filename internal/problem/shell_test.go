package problem

import (
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

func TestShellQuote(t *testing.T) {
	for in, want := range map[string]string{
		"/tmp/q1/peer.sock": "/tmp/q1/peer.sock", "a b": "'a b'", "it's": `'it'\''s'`, "": "''", "$x": "'$x'", "ü": "'ü'",
		"it's\na\tb\x7f1": `$'it\'s\na\tb\x7f1'`, "\xff\\\"": `$'\xff\\\"'`, "-x": "-x",
	} {
		got := ShellQuote(in)
		if got != want {
			t.Errorf("%q became %s, want %s", in, got, want)
		}
		if bash, err := exec.LookPath("bash"); err == nil {
			if out, err := exec.Command(bash, "-c", "printf %s -"+got).Output(); err != nil || string(out) != "-"+in {
				t.Errorf("%s is %q to a shell, want %q: %v", got, out, in, err)
			}
		}
	}
	if got := QuoteArg("-x"); got != "-- -x" {
		t.Errorf("-x became %s", got)
	}
}

func TestWritable(t *testing.T) {
	for cause, want := range map[error]string{syscall.EACCES: "chown", syscall.EROFS: "mount", syscall.EMFILE: "LimitNOFILE", syscall.EIO: "not the cause"} {
		if got := WritableAdvice("/data", &fs.PathError{Err: cause}); !strings.Contains(got, want) {
			t.Errorf("%v: the advice is %q, want %s", cause, got, want)
		}
	}
}

func TestWritableHasEffect(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/lock", nil, 0o400); err != nil {
		t.Fatal(err)
	}
	if got := WritableAdvice(dir, &fs.PathError{Path: dir + "/lock", Err: syscall.EACCES}); !strings.Contains(got, "chmod -R u+rwX") {
		t.Errorf("for a read-only file: %s", got)
	}
	if err := os.Symlink(dir, dir+"/link"); err != nil {
		t.Fatal(err)
	}
	if got := WritableAdvice(dir+"/link", nil); !strings.Contains(got, "/link/") {
		t.Errorf("for a symbolic link: %s", got)
	}
}
