package problem

import (
	"os"
	"regexp"
	"testing"
)

func TestAdviceForWindows(t *testing.T) {
	for advice, want := range map[string]string{
		"find the process that uses it (ss -lntup 'sport = :4780') and stop it":        "find the process that uses it (netstat -ano) and stop it",
		`stop the other process (find it with: fuser 'C:\my data\lock'), or wait`:      "stop the other process (find it with: resmon), or wait",
		"start one with peer dev or peer run (systemctl start peer, where it runs it)": "start one with peer dev or peer run",
		`make it writable for this user: chown -R -1 'C:\d' && chmod 0700 'C:\d'`:      `make it writable for this user: icacls 'C:\d' /grant ${env:USERNAME}:F /t`,
		"set DataDir, such as /var/lib/peer":                                           `set DataDir, such as %LocalAppData%\peer\`,
		"see peer lock show address":                                                   "see peer lock show address",
	} {
		if got := forWindows(advice); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The list has the advice of all problems in the status.
func TestNoUnixCommandRemains(t *testing.T) {
	page, err := os.ReadFile("testdata/advice.txt")
	if err != nil {
		t.Fatal(err)
	}
	unix := regexp.MustCompile(`.{0,40}\b(ss -|dmesg|smartctl|df -|fuser|getent|ip -brief|ulimit|timedatectl|iostat).{0,40}`)
	if !unix.Match(page) {
		t.Fatal("the list names no Unix command")
	}
	for _, found := range unix.FindAllString(forWindows(string(page)), -1) {
		t.Error(found)
	}
}
