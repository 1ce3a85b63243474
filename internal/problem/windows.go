package problem

import (
	"regexp"
	"runtime"
	"sync"
)

// ForSystem returns advice about this machine with the commands that it has. Advice is written for Linux, and changes
// only on Windows.
func ForSystem(advice string) string {
	if runtime.GOOS != "windows" {
		return advice
	}
	return forWindows(advice)
}

type substitution struct {
	unix    *regexp.Regexp
	windows string
}

var windowsCommands = sync.OnceValue(func() (all []substitution) {
	const word = `(?:'[^']*'|[^\s;,()` + "`" + `]+)`
	for _, s := range [][2]string{
		{` \([^()]*\b(?:systemctl|ulimit)\b[^()]*\)`, ""},
		{`\bss -\w+(?: 'sport[^']*'| sport = ` + word + `)?`, "netstat -ano"},
		{`\bip (?:-brief address|addr(?: show lo)?)\b`, "ipconfig"},
		{`\bgetent hosts\b`, "nslookup"},
		{`\bping -M do -s\b`, "ping -f -l"},
		{`\bdmesg\b(?:, smartctl -a)?`, "eventvwr"},
		{`\bdf -[hi]\b(?: '[^']*')?`, "Get-Volume"},
		{`\bfuser ` + word + `|\biostat, top\b`, "resmon"},
		{`\btimedatectl\b`, "w32tm /resync"},
		{`\bls -la?\b`, "dir"},
		{`\b(?:install -d -o ` + word + ` -m 0700|mkdir -m 0700)`, "mkdir"},
		{`\bchown (?:-R )?-?\d+ (` + word + `)(?: && chmod (?:-R )?\S+ ` + word + `)?`, "icacls $1 /grant $${env:USERNAME}:F /t"},
		{`(^|\s)/etc/hosts\b`, `${1}the hosts file`},
		{`(^|\s)/(?:run|var/lib)/peer/?`, `${1}%LocalAppData%\peer\`},
	} {
		all = append(all, substitution{regexp.MustCompile(s[0]), s[1]})
	}
	return all
})

func forWindows(advice string) string {
	for _, s := range windowsCommands() {
		advice = s.unix.ReplaceAllString(advice, s.windows)
	}
	return advice
}
