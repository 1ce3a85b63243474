package problem

import (
	"regexp"
	"strings"
)

// A Piece of advice is a command to be typed, or the text around it.
type Piece struct {
	Text    string
	Command bool
}

var (
	// commandStart matches the start of a command in advice: at the beginning, after punctuation, or
	// after a word such as "see".
	commandStart = regexp.MustCompile("(?:^|[:;,(] ?|\\b(?:see|with|run|under|or|on|then|until) " +
		")(`|(?:peer|etcdctl|systemctl|journalctl|df|dmesg|ss|ip|date|chmod|chown|mkdir|ls|rm|sudo)(?:[ ;,)]|$))")
	// punctuation lists the marks that end a command in advice. A comma counts only if a space follows it, because an
	// argument may contain commas, as in --lost n2,n3.
	punctuation = []string{";", ")", ", ", ": ", ". ", " ("}
	// proseWords lists the words that end a command and continue the sentence.
	proseWords = strings.Fields("again and both first for here if in it lists needs on once or says shows then there to until when where which who with " +
		"brings deletes does has keeps makes names prints reads say starts without")
)

// Pieces splits what Do says into commands and text, so that a page can set the commands apart.
// testdata/advice.txt shows what it finds.
func Pieces(do string) []Piece {
	var out []Piece
	add := func(text string, command bool) {
		if text != "" {
			out = append(out, Piece{text, command})
		}
	}
	for {
		at := commandStart.FindStringSubmatchIndex(do)
		if at == nil {
			add(do, false)
			return out
		}
		from, rest := at[2], do[at[2]:]
		if marked, ok := strings.CutPrefix(rest, "`"); ok {
			if n := indexUnquoted(marked, func(s string) bool { return s[0] == '`' }); n < len(marked) {
				add(do[:from], false)
				add(marked[:n], true)
				do = marked[n+1:]
				continue
			}
			add(do, false)
			return out
		}
		n := indexUnquoted(rest, atCommandEnd)
		add(do[:from], false)
		add(rest[:n], true)
		do = rest[n:]
	}
}

// atCommandEnd reports whether a command has ended before s.
func atCommandEnd(s string) bool {
	for _, p := range punctuation {
		if strings.HasPrefix(s, p) {
			return true
		}
	}
	rest, ok := strings.CutPrefix(s, " ")
	if !ok {
		return false
	}
	word := rest[:len(rest)-len(strings.TrimLeft(rest, "abcdefghijklmnopqrstuvwxyz"))]
	after := rest[len(word):]
	endsWord := after == "" || strings.ContainsRune(" ;,:)", rune(after[0])) || strings.HasPrefix(after+" ", ". ")
	for _, p := range proseWords {
		if word == p && endsWord {
			return true
		}
	}
	return false
}

// indexUnquoted returns the index in s at which a command ends. That is the first place outside shell quotes
// for which stop is true.
func indexUnquoted(s string, stop func(string) bool) int {
	quoted, escapes := false, false // within '…', and within $'…'
	for i := 0; i < len(s); i++ {
		switch {
		case escapes && s[i] == '\\':
			i++
		case s[i] == '\'':
			quoted = !quoted
			escapes = quoted && i > 0 && s[i-1] == '$'
		case s[i] == '\\' && !quoted:
			i++
		case !quoted && stop(s[i:]):
			return i
		}
	}
	return len(s)
}
