package command

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/text"
	jsonvalues "github.com/quorate/quorate/internal/values"
	"github.com/quorate/quorate/recipes"
)

// outputFlag returns the flag -o, which accepts the given formats. The first format is the default.
func outputFlag(formats ...string) cli.Flag {
	return &cli.StringFlag{
		Name: "output", Aliases: []string{"o"}, Value: formats[0],
		Usage: "print as `FORMAT`: " + strings.Join(formats, ", "),
		Action: func(cliCtx *cli.Context, format string) error {
			if slices.Contains(formats, format) {
				return nil
			}
			if slices.Contains([]string{"table", "text", "simple", "pretty"}, format) { // other tools' names for the default
				return cliCtx.Set("output", formats[0])
			}
			return onUsageError(cliCtx, fmt.Errorf("unknown format %q: %s", format, cmdline.SuggestOrList(format, formats)), true)
		},
	}
}

func (c *call) format() string { return c.flags.String("output") }

// printf writes to stdout. If the write fails, for example on a full disk, the command fails.
// Otherwise truncated output with exit code 0 would look complete. A terminal gets control characters as escapes, since
// the text may be another user's data.
func (c *call) printf(format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	if isTerminal(c.app.Writer) {
		text = escapeControls(strings.ReplaceAll(text, "\r\n", "\n"))
	}
	if _, err := io.WriteString(c.app.Writer, text); err != nil {
		return stdoutError(err)
	}
	return nil
}

// isTerminal reports whether stream, which is stdin or stdout, is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && terminalWidth(f) > 0
}

// refuseTerminal returns an error if stdout is a terminal. what names the binary data that it would corrupt.
func (c *call) refuseTerminal(what string) error {
	if !isTerminal(c.app.Writer) {
		return nil
	}
	return failure(codeUsage, what+" is not written to a terminal", "it is binary data, which a terminal alters",
		"redirect stdout to a file or a pipe; with docker exec, kubectl exec or ssh, leave out -t")
}

// displayed returns a stored value as it is, unless it is binary and stdout is a terminal. It then warns, and quotes it.
func (c *call) displayed(value []byte) string {
	if (utf8.Valid(value) && bytes.IndexByte(value, 0) < 0) || !isTerminal(c.app.Writer) {
		return string(value)
	}
	c.logf("a binary value is shown quoted, since stdout is a terminal")
	return strconv.Quote(string(value))
}

func stdoutError(err error) error {
	if errors.Is(err, syscall.EPIPE) {
		return errReaderClosed
	}
	return &codedError{codeError, fmt.Errorf("print: %w", err)} // set the exit code here, so that the error does not look like a failure of the node
}

// cancelOnClosedPipe wraps a command that prints a stream. It cancels the command as soon as the reader of stdout has
// closed the pipe, as with "| head -1". The next write would detect that too, but the next write may be days away.
func cancelOnClosedPipe(run func(*call) error) func(*call) error {
	return func(c *call) error {
		out, ok := c.app.Writer.(*os.File)
		if !ok {
			return run(c)
		}
		ctx, cancel := context.WithCancelCause(c.ctx)
		defer cancel(nil)
		go func() {
			if readerClosed(ctx, out) {
				cancel(errReaderClosed)
			}
		}()
		c.ctx = ctx
		err := run(c)
		if err != nil && context.Cause(ctx) == error(errReaderClosed) {
			return errReaderClosed
		}
		return err
	}
}

// logf prints a message for the user to stderr.
func (c *call) logf(format string, args ...any) {
	printMessage(c.app.ErrWriter, c.app.Name, format, args...)
}

// json prints v, indented.
func (c *call) json(v any) error { return writeJSON(c.app.Writer, v, "  ") }

// jsonLine prints v in one line.
func (c *call) jsonLine(v any) error { return writeJSON(c.app.Writer, v, "") }

func writeJSON(w io.Writer, v any, indent string) error {
	text, err := jsonvalues.MarshalLine(v)
	if err != nil {
		return stdoutError(err)
	}
	if indent != "" {
		text = jsonvalues.Indent(text)
	}
	if _, err := w.Write(append(text, '\n')); err != nil {
		return stdoutError(err)
	}
	return nil
}

// yaml prints v as YAML, with the same keys as in v's JSON form.
func (c *call) yaml(v any) error {
	text, err := toYAML(v)
	if err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return c.printf("%s", text)
}

func toYAML(v any) ([]byte, error) {
	text, err := jsonvalues.MarshalLine(v)
	if err != nil {
		return nil, err
	}
	// The YAML parser rejects some valid JSON, so the JSON decoder builds the tree.
	d := json.NewDecoder(bytes.NewReader(jsonvalues.Fold(text)))
	d.UseNumber()
	var tree any
	if err := d.Decode(&tree); err != nil {
		return nil, err
	}
	var b bytes.Buffer
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	enc.CompactSeqIndent()
	if err := enc.Encode(yamlNode(tree, 0)); err != nil {
		return nil, err
	}
	return b.Bytes(), enc.Close()
}

// maxYAMLIndent is how many levels of YAML are indented. Deeper levels share a line, since indentation grows with size
// times depth.
const maxYAMLIndent = 16

// yamlNode converts a decoded JSON value to a YAML node. Numbers keep their original text.
func yamlNode(v any, depth int) *yaml.Node {
	n := &yaml.Node{}
	switch v := v.(type) {
	case map[string]any:
		n.Kind = yaml.MappingNode
		for _, k := range slices.Sorted(maps.Keys(v)) {
			n.Content = append(n.Content, yamlNode(k, 0), yamlNode(v[k], depth+1))
		}
	case []any:
		n.Kind = yaml.SequenceNode
		for _, one := range v {
			n.Content = append(n.Content, yamlNode(one, depth+1))
		}
	case json.Number:
		n.Kind, n.Value = yaml.ScalarNode, v.String()
	case string:
		// Encode quotes words such as yes, which would otherwise not be read as strings. But it does not
		// quote <<. It also writes multi-line texts as blocks, and some of those blocks cannot be read
		// back.
		n.Encode(v)
		if printable(v) != v || v == "<<" {
			n = &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: v}
		}
	default: // true, false and null
		n.Encode(v)
	}
	if depth == maxYAMLIndent && n.Kind != yaml.ScalarNode {
		n.Style = yaml.FlowStyle
	}
	return n
}

// printable makes s safe to print in one line. It quotes s if s has unprintable characters or is not UTF-8.
func printable(s string) string {
	if !text.IsPrintable(s) {
		return strconv.Quote(s)
	}
	return s
}

// print prints v in the format that -o selects. Unless that is JSON or YAML, print calls table.
func (c *call) print(v any, table func(io.Writer)) error {
	switch c.format() {
	case "json":
		return c.json(v)
	case "yaml":
		return c.yaml(v)
	}
	var b strings.Builder
	table(&b)
	return c.printf("%s", b.String())
}

// printNext prints the next element of a stream: a line of JSON, a YAML
// document, or the time and the first line of text.
func (c *call) printNext(v any, text func(now time.Time) string) error {
	switch c.format() {
	case "json":
		return c.jsonLine(v)
	case "yaml":
		if err := c.printf("---\n"); err != nil {
			return err
		}
		return c.yaml(v)
	}
	now := time.Now()
	first, _, _ := strings.Cut(text(now), "\n")
	return c.printf("%s  %s\n", now.Format(time.StampMilli), first)
}

// A table aligns the text that is written to it. Tabs separate cells, and line
// ends separate rows. Flush prints it.
type table struct {
	w    io.Writer
	text strings.Builder
}

func newTable(w io.Writer) *table { return &table{w: w} }

func (t *table) Write(b []byte) (int, error) { return t.text.Write(b) }

const (
	tableGap      = 2  // blanks between two columns
	longCellWidth = 40 // a cell up to this length never counts as overlong
)

// Flush prints the table. A cell that is far longer than the other cells in its column does not
// widen the column. It only pushes the following cells of its own row to the right, until their
// padding has absorbed the excess.
func (t *table) Flush() error {
	lines := strings.Split(t.text.String(), "\n")
	rows := make([][]string, len(lines))
	var lengths [][]int // the cell lengths of each column, without the last cell of each row
	for i, line := range lines {
		rows[i] = strings.Split(line, "\t")
		for j, cell := range rows[i][:len(rows[i])-1] {
			if j == len(lengths) {
				lengths = append(lengths, nil)
			}
			lengths[j] = append(lengths[j], utf8.RuneCountInString(cell))
		}
	}
	widths := make([]int, len(lengths))
	for j := range widths {
		widths[j] = columnWidth(lengths[j])
	}
	var out strings.Builder
	for i, row := range rows {
		if i > 0 {
			out.WriteByte('\n')
		}
		at, column := 0, 0 // the current position in this row, and the position where its next cell should begin
		for j, cell := range row {
			out.WriteString(cell)
			if j == len(row)-1 {
				break
			}
			column += widths[j] + tableGap
			at += utf8.RuneCountInString(cell)
			gap := max(column-at, tableGap)
			out.WriteString(strings.Repeat(" ", gap))
			at += gap
		}
	}
	t.text.Reset()
	_, err := io.WriteString(t.w, out.String())
	return err
}

// columnWidth returns the length of the longest cell that is not overlong for its column.
func columnWidth(lengths []int) int {
	sorted := slices.Sorted(slices.Values(lengths))
	limit := max(longCellWidth, 2*sorted[len(sorted)/2])
	longest := 0
	for _, n := range sorted {
		if n <= limit {
			longest = n
		}
	}
	return longest
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// owner returns the name of c's owner. A claim that another program made has no owner name, and is
// shown as "(foreign)".
func owner(c recipes.Contender) string {
	if c.Owner == "" {
		return "(foreign)"
	}
	return printable(c.Owner)
}

// since formats how long ago t was, or returns "-" if t is zero. t may come from another machine's
// clock, so a time in the future is shown as 0s.
func since(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return age(t, now)
}

// age formats the interval between two times, in seconds, minutes or days, depending on its length.
func age(from, to time.Time) string {
	switch d := to.Sub(from); {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", int(d/(24*time.Hour)))
	case d >= time.Hour:
		return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
	default:
		return max(d, 0).Round(time.Second).String()
	}
}
