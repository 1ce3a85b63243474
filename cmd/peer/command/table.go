package command

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/quorate/quorate/recipes"
)

// A table aligns the text that is written to it. Tabs separate cells, and line
// ends separate rows. Flush prints it.
type table struct {
	w    io.Writer
	text strings.Builder
}

func newTable(w io.Writer) *table { return &table{w: w} }

func (t *table) Write(b []byte) (int, error) { return t.text.Write(b) }

const (
	tableGap  = 2  // blanks between two columns
	tableLong = 40 // a cell up to this length never counts as overlong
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
			column += usual(lengths[j]) + tableGap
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

// usual returns the length of the longest cell that is not overlong for its column.
func usual(lengths []int) int {
	sorted := slices.Sorted(slices.Values(lengths))
	limit := max(tableLong, 2*sorted[len(sorted)/2])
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
	return plain(c.Owner)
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

func mib(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
