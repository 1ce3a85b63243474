package text

import (
	"regexp"
	"strings"
)

// This file recognises the wildcards of NATS, MQTT and shells. Read literally, a name or filter with one would silently
// match nothing.

// wildcardPattern finds what is nearly never meant literally. So "c++", "C#", "sshd[12]", "[::1]" and
// "search?q=1" are left alone.
var wildcardPattern = regexp.MustCompile(strings.Join([]string{
	`(\*+)`,                       // NATS, AMQP and shells
	`(?:^|[./])([>#+])(?:$|[./])`, // a whole token, as in NATS, AMQP and MQTT
	`(\?+)(?:$|[./])`,
	`(\[\w-\w\])`,
	`(\{[^{}"]*,[^{}"]*\})`,
}, "|"))

// FindWildcard returns the first wildcard in text, or "".
func FindWildcard(text string) string {
	if !strings.ContainsAny(text, "*>#+?[{") {
		return ""
	}
	m := wildcardPattern.FindStringSubmatch(text)
	if m == nil {
		return ""
	}
	return strings.Join(m[1:], "") // one group has matched
}
