package cmdline

// A UsageError is a command line that cannot be read.
type UsageError struct {
	Path      []Level
	what, why string
}

func (e *UsageError) Error() string {
	if e.why == "" {
		return e.what
	}
	return e.what + ": " + e.why
}

// Usage returns a UsageError of the last command of the path.
func Usage(path []Level, what, why string) error {
	return &UsageError{append([]Level(nil), path...), what, why}
}
