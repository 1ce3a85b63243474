package observe

import "fmt"

// anyEvent is satisfied by recipes.Event, which this package cannot import.
type anyEvent interface {
	~struct {
		Type, Name, Text string
		Fence            int64
		Error            string
	}
}

// WarnExtraOptions calls warn if a variadic parameter has more than one options struct. Only the first one counts.
func WarnExtraOptions[O any, E anyEvent](opts []O, warn func(E)) {
	if len(opts) < 2 {
		return
	}
	var zero O
	text := fmt.Sprintf("a call got %d options structs and uses only the first; set all fields in one struct", len(opts))
	warn(E(Event{Type: "options_ignored", Name: fmt.Sprintf("%T", zero), Text: text}))
}
