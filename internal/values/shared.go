package values

// Shared is JSON in a process's cache of a topic. Decoding into it does not copy, so many readers cost no more memory
// than one. It must not be modified.
type Shared []byte
