package recipes

import (
	"fmt"
	"runtime/debug"

	"github.com/quorate/quorate/internal/observe"
)

// Recover turns a panic into the error *err, if it is deferred directly. The panic is the event handler_panicked,
// and the log has its stack. kind and name are as for Supervise. The options named RecoverPanics use it.
//
// Do not use it under a lock or a leadership: goroutines that the callback has started would run on without it.
func (c *Client) Recover(kind, name string, err *error) {
	p := recover()
	if p == nil {
		return
	}
	*err = fmt.Errorf("panic: %v", p)
	e := observe.Event{Type: "handler_panicked", Name: name, Text: "a handler of this " + kind + " has panicked", Error: (*err).Error()}
	c.observer.Warn(e, kind, name, "stack", string(debug.Stack()))
}
