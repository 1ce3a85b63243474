package usage

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
)

const maxNamed = 3

// nouns says what owns the keys below /quorate/v1/<part>/<name>/.
var nouns = map[string]string{
	"queue": "queue", "cond": "condition queue", "topic": "topic", "set": "setting", "was": "setting", "sched": "schedule",
	"svc": "service", "lock": "lock", "sem": "semaphore", "election": "election", "files": "files", "app": "application",
}

// A tally has what each user stores, by the text that names the user.
type tally map[string]stored

type stored struct {
	bytes int64 // of keys and values, without their history
	dead  int   // dead letters
}

// userOf names the user of a key. It quotes no key of a program, since that may be private.
func userOf(key string) (user string, deadLetter bool) {
	rest, ours := strings.CutPrefix(key, "/quorate/")
	if !ours {
		return "plain keys", false
	}
	part, rest, _ := strings.Cut(strings.TrimPrefix(rest, "v1/"), "/")
	escaped, rest, _ := strings.Cut(rest, "/")
	name, err := url.PathUnescape(escaped)
	if nouns[part] == "" || err != nil {
		return "the cluster's own keys", false
	}
	isQueue := part == "queue" || part == "cond"
	return fmt.Sprintf("%s %.60q", nouns[part], name), isQueue && strings.HasPrefix(rest, "dead/")
}

func (t tally) add(key string, valueBytes int) {
	user, deadLetter := userOf(key)
	s := t[user]
	s.bytes += int64(len(key) + valueBytes)
	if deadLetter {
		s.dead++
	}
	t[user] = s
}

// largest names the users that store most, as the end of a sentence. Users below a MiB are not worth naming.
func (t tally) largest() string {
	users := slices.SortedFunc(maps.Keys(t), func(a, b string) int { return cmp.Or(cmp.Compare(t[b].bytes, t[a].bytes), strings.Compare(a, b)) })
	var texts []string
	for _, user := range users[:min(len(users), maxNamed)] {
		switch s := t[user]; {
		case s.bytes < 1<<20:
		case s.dead > 0:
			texts = append(texts, fmt.Sprintf("%s (%d MiB, dead letters: %d)", user, s.bytes>>20, s.dead))
		default:
			texts = append(texts, fmt.Sprintf("%s (%d MiB)", user, s.bytes>>20))
		}
	}
	if len(texts) == 0 {
		return ""
	}
	return "; its largest users: " + strings.Join(texts, ", ")
}
