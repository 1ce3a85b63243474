//go:build full

package page

// MaxRows is the maximum number of rows in a table.
const MaxRows = maxRows

// Rows adds a row to s for each element of all.
func Rows[T any](s Section, all []T, row func(T) []Cell) Section { return addRows(s, all, row) }
