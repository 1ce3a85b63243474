package incident

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// witnessed are the prefixes of the codes with which a working node reports problems of other machines.
var witnessed = strings.Fields("voter- learner- served-missing seed-silent gossip-dead gossip-udp rpc-blocked leader-space-low history-lost-there history-differs-there")

// OfOthers reports whether a problem with that code is about the machines that it names.
func OfOthers(code string) bool {
	return slices.ContainsFunc(witnessed, func(begin string) bool { return strings.HasPrefix(code, begin) })
}

// The fault of one machine gives others these problems: their writes wait, or they apply to replace it as a member.
// Those in doubtful are just as often a fault of the machine that has them.
var (
	following = strings.Fields("overloaded applies copying copy-silent files-copies")
	doubtful  = strings.Fields("no-quorum member-slow")
)

// Some problems may stand for weeks while the machine works. They must not swallow the outages of that time,
// so they are incidents of their own. These are the beginnings of their codes. The codes that share a beginning
// in related have one cause.
var (
	related = strings.Fields("cert- app-cert- snapshot-copy-")
	alone   = strings.Fields(`app- zookeeper- name- join- voters-even voters-few voters-differ database-differs snapshot-same-disk
		ttl-lengthened clock-wrong no-redirect etcd-untested proxy changes-set-aside guard-gone files-gone files-copies callback-hung`)
)

// familyOf returns "" for the problems of an outage, which are one incident if they meet on a machine.
func familyOf(code string) string {
	begins := func(begin string) bool { return strings.HasPrefix(code, begin) }
	if at := slices.IndexFunc(related, begins); at >= 0 {
		return related[at]
	}
	if slices.ContainsFunc(alone, begins) {
		return code
	}
	return ""
}

// figure matches an IPv4 address, or else a word that begins with a digit.
var figure = regexp.MustCompile(`\b(\d+\.\d+\.\d+\.\d+)\b|\b\d[\w.]*`)

// Gist returns the words of the text, without counts, ages and ports, and sorted: a text may list machines in
// any order. Texts with one gist tell the same cause.
func Gist(text string) string {
	words := strings.FieldsFunc(figure.ReplaceAllString(text, "$1"), func(r rune) bool { return strings.ContainsRune(" ,:;()", r) })
	slices.Sort(words)
	return strings.Join(slices.Compact(words), " ")
}

// Names reports whether the text has that name or address as a whole word.
func Names(text, name string) bool {
	inWord := func(r rune, _ int) bool {
		return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_.", r)
	}
	for from := 0; name != ""; {
		at := strings.Index(text[from:], name)
		if at < 0 {
			break
		}
		if at += from; !inWord(utf8.DecodeLastRuneInString(text[:at])) && !inWord(utf8.DecodeRuneInString(text[at+len(name):])) {
			return true
		}
		from = at + 1
	}
	return false
}
