package page

// MaxRows is the longest table.
const MaxRows = maxRows

// Hash is how a policy names a script or a style.
func Hash(text string) string { return hash(text) }

// Rows makes a section of each of all.
func Rows[T any](s Section, all []T, row func(T) []Cell) Section { return addRows(s, all, row) }
