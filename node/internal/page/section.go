package page

import (
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/quorate/quorate/internal/text"
)

// A Section is a heading and a table.
type Section struct {
	ID      string // the URL fragment
	Title   string
	Heads   []string // one for each cell of a row
	Rows    [][]Cell // the first cell is the name of what the row is about
	Summary Summary
	Empty   string // replaces "None found."
	Trouble string // why there are no rows, if something went wrong
	Left    int    // rows that are not shown
	Folded  bool   // the table starts collapsed
	Link    string // the URL of a page with the rows that are not shown, if any
}

// A Summary has the facts about the whole object of a section.
type Summary struct {
	Text string
	Bad  bool
}

// maxRows bounds a table, and so the cost of a page that stays open all night.
const maxRows = 500

// maxPreviewRows bounds a table in the overview, so that a long one does not push the others out of sight.
const maxPreviewRows = 5

// preview returns the first rows of a long section, beginning with those that need attention, and a link to all.
func (s Section) preview() Section {
	if s.Folded || len(s.Rows) <= maxPreviewRows {
		return s
	}
	s.Link = "?list=" + url.QueryEscape(s.ID)
	return s.cut(maxPreviewRows)
}

// cut returns the section with at most n rows. If it leaves rows out, those that need attention come first.
func (s Section) cut(n int) Section {
	if len(s.Rows) <= n {
		return s
	}
	var bad, good [][]Cell
	for _, row := range s.Rows {
		if isBad(row) {
			bad = append(bad, row)
		} else {
			good = append(good, row)
		}
	}
	s.Left = s.Count() - n
	s.Rows = append(bad, good...)[:n]
	return s
}

func isBad(row []Cell) bool { return slices.ContainsFunc(row, func(c Cell) bool { return c.Bad }) }

// NeedsAttention reports whether the section has a bad row, or cannot be read. A folded one only has history.
func (s Section) NeedsAttention() bool {
	return !s.Folded && (s.Trouble != "" || s.Summary.Bad || slices.ContainsFunc(s.Rows, isBad))
}

// Count returns the number of rows, including those not shown.
func (s Section) Count() int { return len(s.Rows) + s.Left }

// A Cell has a main text, and details in a smaller font. Each string may come from a user, and keeps its own writing
// direction.
type Cell struct {
	Main, More []string
	Short      bool // Main is a number or a time, which is not broken into lines
	Bad        bool // it may need attention; the text says so too

	Link  string // the URL to which Main links, if any
	Lines []Line // below More

	buttons []button
}

// A Line is a detail that has a line of its own.
type Line struct {
	Text    string
	Link    string // a URL, or empty
	Command bool   // Text is a shell command
}

func (c Cell) linkTo(url string) Cell {
	c.Link = url
	return c
}

// maxPreviewNames bounds a list in a cell.
const maxPreviewNames = 3

// listCell has the first names as its main text, and links to the page that has the rest.
func listCell(names []string, link string) Cell {
	shown, rest := splitList(names, maxPreviewNames, link)
	return Cell{Main: shown, Lines: rest}
}

// withList is listCell for names that are details of c.
func (c Cell) withList(names []string, link string) Cell {
	c.More, c.Lines = splitList(names, maxPreviewNames, link)
	return c
}

// withLines adds a line for each of the first n texts, and links to the page that has the rest.
func (c Cell) withLines(texts []string, n int, link string) Cell {
	shown, rest := splitList(texts, n, link)
	for _, text := range shown {
		c.Lines = append(c.Lines, Line{Text: text})
	}
	c.Lines = append(c.Lines, rest...)
	return c
}

func splitList(all []string, n int, link string) (shown []string, rest []Line) {
	if len(all) <= n {
		return all, nil
	}
	return all[:n:n], []Line{{Text: "and " + strconv.Itoa(len(all)-n) + " more", Link: link}}
}

// Text makes a Cell.
func Text(main string, more ...string) Cell { return Cell{Main: []string{main}, More: more} }

// Fixed is like [Text], but the main text is not wrapped.
func Fixed(main string, more ...string) Cell {
	return Cell{Main: []string{main}, More: more, Short: true}
}

// BadIf marks the cell if bad is true, and then adds why to its details.
func (c Cell) BadIf(bad bool, why ...string) Cell {
	c.Bad = bad
	if bad {
		c.More = append(why, c.More...)
	}
	return c
}

// addRows adds a row for each element, up to maxRows.
func addRows[T any](s Section, all []T, row func(T) []Cell) Section {
	for _, one := range all {
		if cells := row(one); len(s.Rows) < maxRows || isBad(cells) {
			s.Rows = append(s.Rows, cells)
		} else {
			s.Left++
		}
	}
	return s.cut(maxRows)
}

func numberCell(n int, more ...string) Cell { return Fixed(strconv.Itoa(n), more...) }

// Moment shows t in the local time zone, as this machine's logs do, and relative to now.
func Moment(t, now time.Time) Cell {
	if t.IsZero() {
		return Cell{}
	}
	t, now = t.Local(), now.Local()
	form := time.DateTime
	if t.Format(time.DateOnly) == now.Format(time.DateOnly) {
		form = time.TimeOnly
	}
	if t.After(now) {
		return Fixed(t.Format(form), "in "+text.Duration(t.Sub(now)))
	}
	return Fixed(t.Format(form), text.Duration(now.Sub(t))+" ago")
}
