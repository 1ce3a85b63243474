package cmdline

// A UsageError reports a command line that cannot be parsed.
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

// Usage returns a UsageError for the last command in path.
func Usage(path []Level, what, why string) error {
	return &UsageError{append([]Level(nil), path...), what, why}
}
