package values

// Shared is JSON that belongs to a process's copy of a topic. A reader that decodes into it gets the
// stored bytes themselves, so many readers cost no more memory than one. It must not be changed.
type Shared []byte
