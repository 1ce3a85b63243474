package recipes

import (
	"time"

	"github.com/quorate/quorate/recipes/internal/session"
)

// SetSlept makes c read the machine's total suspend time from slept. Call it before c is used.
func SetSlept(c *Client, slept func() time.Duration) { c.engine.Clock = session.NewClock(slept) }
