package repotest

import (
	"go/ast"
	"go/types"
	"regexp"
	"strconv"
	"strings"
)

var (
	// unknown matches a value that only the running node knows. It holds the Go expression.
	unknown = regexp.MustCompile(`‹([^›]*)›`)
	verb    = regexp.MustCompile(`%%|%(?:\[(\d+)\])?[-+#0]*[0-9.]*[a-zA-Z]`)
	nonWord = regexp.MustCompile(`\W+`)
)

func markUnknown(e ast.Expr) string {
	if e == nil {
		return ""
	}
	return "‹" + strings.Trim(nonWord.ReplaceAllString(types.ExprString(e), "."), ".") + "›"
}

// expandFormat replaces each verb of a format with the text of its argument.
func (c constants) expandFormat(format string, args []ast.Expr) string {
	next := 0
	return verb.ReplaceAllStringFunc(format, func(v string) string {
		if v == "%%" {
			return "%"
		}
		if index, err := strconv.Atoi(verb.FindStringSubmatch(v)[1]); err == nil {
			next = index - 1
		}
		next++
		if next > len(args) || strings.ContainsAny(v, "dfo") {
			return "‹number›"
		}
		return c.evalText(args[next-1])
	})
}

// placeholders name an unknown value by its expression and the words around it. The first match counts, and NAME
// is the default. An empty name drops an optional part of the text.
var placeholders = []struct {
	name    string
	pattern *regexp.Regexp
}{
	{"", regexp.MustCompile(`‹(r\.because|r\.since|f\.Largest|flag)›`)},
	{"are", regexp.MustCompile(`‹verb\.`)},
	{"UID", regexp.MustCompile(`chown -R ‹`)},
	{"PORT", regexp.MustCompile(`port ‹number|Itoa.*[pP]ort›`)},
	{"N writes", regexp.MustCompile(`‹writes\.`)},
	{"N", regexp.MustCompile(`‹number›|(counter|ID) ‹`)},
	{"TIME", regexp.MustCompile(`\.Format\.`)},
	{"DURATION", regexp.MustCompile(`‹.*(TTL|[rR]ound|lifetime|since|offsets).*›`)},
	{"SIZE", regexp.MustCompile(`‹(size|formatSize)\.`)},
	{"VERSION", regexp.MustCompile(`(Version|Tested)›`)},
	{"ADVICE", regexp.MustCompile(`(else|otherwise) ‹|Advice|keepLast`)},
	{"COMMAND", regexp.MustCompile(`‹command›`)},
	{"ACTION", regexp.MustCompile(`‹to›`)},
	{"DETAILS", regexp.MustCompile(`‹.*(Error|[wW]hy|cause|msg|body|result|explain|lacking|Missing|more|kindText).*›`)},
	{"KIND", regexp.MustCompile(`Kind›|› port|^‹(e\.)?what›`)},
	{"URL", regexp.MustCompile(`‹.*(URL|proxy).*›`)},
	{"PATH", regexp.MustCompile(`(?i)‹(.*(dir|path|file|socket).*|d\.Data|at\.data|at\.log|inside|which|gone)›|df -. ‹`)},
	{"ID", regexp.MustCompile(`(ID|Short)›`)},
	{"ADDRESS", regexp.MustCompile(`‹(.*[aA]ddr.*|.*mine.*|r\.where|(at|own)\.String|c\.Have|c\.Other)›|(leader, at|advertises) ‹`)},
	{"ADDRESS", regexp.MustCompile(`(from|to|was|and is) ‹r\.(Ours|Theirs)›`)},
	{"LIST", regexp.MustCompile(`\[‹`)},
	{"HOST", regexp.MustCompile(`(?i)host(s|name)?›`)},
	{"NAMES", regexp.MustCompile(`‹strings\.Join`)},
}

// namePlaceholders replaces each unknown value in text with a word such as PATH or NAME.
func namePlaceholders(text string) string {
	prose := unknown.Split(text, -1)
	named := prose[0]
	for i, value := range unknown.FindAllString(text, -1) {
		if i == 0 || prose[i] != "" { // adjacent values share one placeholder
			named += placeholderFor(prose[i] + value + prose[i+1])
		}
		named += prose[i+1]
	}
	return named
}

func placeholderFor(context string) string {
	for _, p := range placeholders {
		if p.pattern.MatchString(context) {
			return p.name
		}
	}
	return "NAME"
}
