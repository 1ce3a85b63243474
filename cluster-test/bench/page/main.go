// Page measures the figures that page.tmpl names, and writes docs/figures.md and the README's headline figures.
// It takes 80 minutes on two idle cores, root, and Debian's keepalived, postgresql, redis-server, rsync and zookeeper:
//
//	cd cluster-test && go run ./bench/page [-keep DIR] [-only REGEXP]
package main

import (
	"crypto/sha256"
	_ "embed"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"text/template"

	"github.com/quorate/quorate/cluster-test/bench/figure"
	"github.com/quorate/quorate/cluster-test/report"
)

//go:embed page.tmpl
var text string

const head = "| figure | Quorate | compared with |\n|---|---|---|\n"

// A page collects rows while the template runs.
type page struct {
	dir       string
	only      string       // the commands to run; the rows of the others are those of the former page
	former    string       // the page as it was
	measured  []figure.Row // by the last command
	commands  []string     // since the last table
	rows      []string
	headlines []string
}

// Run measures by a command, unless its rows are in the directory already.
func (p *page) Run(command string) (string, error) {
	p.commands, p.measured = append(p.commands, "go run ./"+command), nil
	if !must(regexp.MatchString(p.only, command)) {
		return "", nil
	}
	file := filepath.Join(p.dir, fmt.Sprintf("%.6x", sha256.Sum256([]byte(command))))
	if _, err := os.Stat(file + ".done"); err != nil {
		cmd := exec.Command("sh", "-c", "go run ./"+command)
		cmd.Env = append(os.Environ(), figure.FileVariable+"="+file)
		cmd.Stdout = os.Stdout
		cmd.Stderr = os.Stderr
		if err := cmd.Run(); err != nil {
			return "", fmt.Errorf("%s: %w; to go on from here: -keep %s", command, err, p.dir)
		}
		check(os.WriteFile(file+".done", nil, 0o644))
	}
	return "", json.Unmarshal(must(os.ReadFile(file)), &p.measured)
}

// Row adds the first row of the last command whose name and target match. other names its baseline. A second
// pattern takes the baseline from the value of another row.
func (p *page) Row(label, pattern string, other ...string) (string, error) {
	if p.measured == nil { // keep the former row; it is empty if it was never measured
		p.rows = append(p.rows, regexp.MustCompile(`(?m)^\| `+regexp.QuoteMeta(label)+` \|.*\n`).FindString(p.former))
		return "", nil
	}
	var found []figure.Row
	for _, pattern := range slices.Concat([]string{pattern}, other[min(1, len(other)):]) {
		i := slices.IndexFunc(p.measured, func(r figure.Row) bool { return regexp.MustCompile(pattern).MatchString(r.Name + "; " + r.Target) })
		if i < 0 {
			return "", fmt.Errorf("%s has no row %q", p.commands[len(p.commands)-1], pattern)
		}
		found = append(found, p.measured[i])
	}
	r, theirs := found[0], ""
	if len(found) > 1 {
		r.Baseline = &found[1].Value
	}
	if len(other) > 0 {
		if r.Baseline == nil {
			return "", fmt.Errorf("the row %q has no baseline", r.Name)
		}
		theirs = other[0] + ": " + quantity(*r.Baseline, r.Unit) + " "
	}
	p.rows = append(p.rows, fmt.Sprintf("| %s | %s | %s|\n", label, quantity(r.Value, r.Unit), theirs))
	return "", nil
}

// Headline has the README repeat the last row.
func (p *page) Headline() string {
	p.headlines = append(p.headlines, p.rows[len(p.rows)-1])
	return ""
}

// Table returns the rows since the last table, and their commands.
func (p *page) Table() string {
	defer func() { p.rows, p.commands = nil, nil }()
	return head + strings.Join(p.rows, "") + "\n```sh\n" + strings.Join(p.commands, "\n") + "\n```"
}

// Hardware describes the machine. If the page keeps rows of other machines, it names those too.
func (p *page) Hardware() string {
	former := regexp.MustCompile(`(?s)were measured on (.*)\.\n$`).FindStringSubmatch(p.former)
	if p.only == "" || former == nil {
		return report.Hardware()
	}
	machines := strings.ReplaceAll(former[1], "\n", " ")
	if !strings.Contains(machines, report.Hardware()) {
		machines += ", or on " + report.Hardware()
	}
	return machines
}

// quantity rounds to two digits: a repetition on a shared machine changes the second one.
func quantity(v float64, unit string) string {
	if unit == "ms" && v >= 995 {
		v, unit = v/1000, "s"
	}
	fmt.Sscan(fmt.Sprintf("%.2g", v), &v)
	number := fmt.Sprint(v)
	if v >= 1000 {
		number = fmt.Sprintf("%d,%03d", int(v)/1000, int(v)%1000)
	}
	return strings.TrimSpace(strings.Replace(number+" "+unit, " /", "/", 1))
}

func main() {
	p := &page{former: string(must(os.ReadFile("../docs/figures.md")))}
	flag.StringVar(&p.only, "only", "", "measure by the commands that match, and keep the other rows of the page")
	flag.StringVar(&p.dir, "keep", "", "keep the rows of each command in this `directory`, and measure only those that it lacks")
	flag.Parse()
	if p.dir == "" {
		p.dir = must(os.MkdirTemp("", "figures"))
	}
	p.dir = must(filepath.Abs(p.dir))
	check(os.MkdirAll(p.dir, 0o755))
	var out strings.Builder
	check(template.Must(template.New("").Parse(text)).Execute(&out, p))
	check(os.WriteFile("../docs/figures.md", []byte(regexp.MustCompile(`\n{3,}`).ReplaceAllString(out.String(), "\n\n")), 0o644))
	table := regexp.MustCompile(`(?s)(\n## Headline figures\n.*?\n)\|.*?\n\n`)
	check(os.WriteFile("../README.md", table.ReplaceAll(must(os.ReadFile("../README.md")), []byte("${1}"+head+strings.Join(p.headlines, "")+"\n")), 0o644))
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
