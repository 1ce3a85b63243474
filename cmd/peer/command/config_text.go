package command

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// comment matches a line up to the # that begins its comment. It does not match if a quote comes
// before the #.
var comment = regexp.MustCompile(`^([^"'#]*[ \t])?#`)

// code returns a line of a configuration file without its comment.
func code(line string) string {
	if at := comment.FindStringIndex(line); at != nil {
		return line[:at[1]-1]
	}
	return line
}

// inUTF8 returns the text of a configuration file as UTF-8. Bytes that are not valid UTF-8 are
// replaced in comments, and are an error in values. UTF-16 needs no conversion, since the YAML
// parser understands it.
func inUTF8(file string, text []byte) ([]byte, error) {
	if utf8.Valid(text) || bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return text, nil
	}
	for i, line := range strings.Split(string(text), "\n") {
		if c := code(line); !utf8.ValidString(c) {
			bad := strings.IndexFunc(c, func(r rune) bool { return r == utf8.RuneError })
			return nil, mend(fmt.Sprintf("%s:%d: the byte %#x is not UTF-8", file, i+1, c[bad]), "the file was saved in another encoding, so its meaning is unclear", "save it as UTF-8, and check the file with "+checkOf(file))
		}
	}
	return bytes.ToValidUTF8(text, []byte("\ufffd")), nil
}

// lookalikes are characters that some keyboards and word processors write in place of YAML's
// punctuation.
var lookalikes = map[rune]string{'：': ":", '，': ",", '、': ",", '＃': "#", '［': "[", '］': "]", '－': "-", '–': "-", '—': "-", '•': "-"}

var (
	tight = regexp.MustCompile(`^\s*(?:- )?([a-z_]+):[^\s]`)
	equal = regexp.MustCompile(`^\s*([a-z_]+)\s*=`)
)

// slip looks for the reason why a file is not YAML or has no keys. It returns an error for the
// first mistake that is hard to see, such as a tab or a lookalike character, or nil if it finds
// none.
func slip(file string, text []byte) error {
	for i, line := range strings.Split(string(text), "\n") {
		c := code(line)
		found := func(what, why, do string) error {
			return mend(fmt.Sprintf("%s:%d: %s", file, i+1, what), why, do+", and check the file with "+checkOf(file))
		}
		indent := c[:len(c)-len(strings.TrimLeft(c, " \t"))]
		switch {
		case strings.HasPrefix(strings.TrimSpace(c), "```"):
			return found("the line ``` is not YAML", "it is part of the page that this text was copied from", "remove it")
		case strings.Contains(indent, "\t") && strings.TrimSpace(c) != "":
			return found("the line begins with a tab", "YAML is indented with spaces", "put spaces there")
		}
		for _, r := range c {
			if as, ok := lookalikes[r]; ok {
				return found(fmt.Sprintf("%q (%U) stands where %s belongs", r, r, as), "they look alike, but YAML accepts only the second character", "replace it")
			}
			if r != ' ' && r != '\ufeff' && (unicode.Is(unicode.Zs, r) || unicode.Is(unicode.Cf, r)) {
				return found(fmt.Sprintf("the invisible character %U is not a space", r), "text copied from a web page or a chat often has such characters", "type the line again")
			}
		}
		if m := tight.FindStringSubmatch(c); m != nil && len(under(m[1])) > 0 {
			return found("there is no space after "+m[1]+":", "without a space, YAML reads key and value as one word", "put one there")
		}
		if m := equal.FindStringSubmatch(c); m != nil && len(under(m[1])) > 0 {
			return found(m[1]+" is followed by =", "YAML needs a colon and a space between a key and its value", "write "+m[1]+": …")
		}
	}
	return nil
}

// under returns the paths of the keys that a name in the file can mean.
func under(name string) (paths []string) {
	for _, k := range keys {
		if k.group() == name || strings.HasSuffix(k.path, "."+name) {
			paths = append(paths, k.path)
		}
	}
	return paths
}
