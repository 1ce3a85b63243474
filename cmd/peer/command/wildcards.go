package command

import "github.com/quorate/quorate/internal/wildcard"

// noteWildcard warns if a name or key looks like a pattern. Names may have any bytes, so the command goes on.
// instead says what to write for several.
func (c *call) noteWildcard(name, instead string) {
	if w := wildcard.Find(name); w != "" {
		c.note("%s is not a wildcard here, so %s is read as it stands; %s", quote(w), quote(name), instead)
	}
}

const byPrefix = "to choose several keys, give only their beginning, to kv ls or with --prefix"
