package command

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/recipes"
)

// topicNoun defines how topics are shown.
var topicNoun = noun[recipes.TopicInfo]{
	name:  "topic",
	about: "topics that have had a message or have a named subscriber",
	heads: []string{"NAME", "MESSAGES", "SIZE", "NEWEST", "SUBSCRIBERS", "BEHIND"},
	cells: func(t recipes.TopicInfo, now time.Time) []string {
		return []string{plain(t.Name), strconv.Itoa(t.Messages), byteText(t.Bytes), since(t.Newest, now), strconv.Itoa(len(t.Subscribers)), strconv.Itoa(mostBehind(t))}
	},
	text:  topicText,
	list:  kinds.Topics.List,
	get:   kinds.Topics.Get,
	watch: kinds.Topics.Watch,
}

func mostBehind(t recipes.TopicInfo) (n int) {
	for _, s := range t.Subscribers {
		n = max(n, s.Behind)
	}
	return n
}

func byteText(n int) string {
	if n < 1<<20 {
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	}
	return mib(int64(n))
}

func topicText(i recipes.TopicInfo, _ time.Time) string {
	var b strings.Builder
	word := "messages"
	if i.Messages == 1 {
		word = "message"
	}
	fmt.Fprintf(&b, "%s: %d %s, %s", plain(i.Name), i.Messages, word, byteText(i.Bytes))
	if len(i.Subscribers) > 0 {
		fmt.Fprintf(&b, "; the slowest subscriber is %d behind", mostBehind(i))
	}
	keep := (time.Duration(i.Limits.KeepSeconds) * time.Second).String()
	if day := int64(24 * 3600); i.Limits.KeepSeconds%day == 0 {
		keep = fmt.Sprint(i.Limits.KeepSeconds/day, "d")
	}
	fmt.Fprintf(&b, "\n%d published; kept for %s, up to %d or %s", i.Published, keep, i.Limits.Bound, byteText(i.Limits.Bytes))
	if len(i.Subscribers) == 0 {
		return b.String()
	}
	b.WriteString("\n\n")
	t := newTable(&b)
	fmt.Fprint(t, "SUBSCRIBER\tPROCESS\tBEHIND\tMISSED\tREJECTED")
	for _, s := range i.Subscribers {
		who := "nobody"
		if s.Owner != "" {
			who = plain(s.Owner)
		}
		if s.Waiting > 0 {
			who += fmt.Sprintf(" (%d in line)", s.Waiting)
		}
		fmt.Fprintf(t, "\n%s\t%s\t%d\t%d\t%d", plain(s.Name), who, s.Behind, s.Missed, s.Rejected)
	}
	t.Flush()
	return b.String()
}
