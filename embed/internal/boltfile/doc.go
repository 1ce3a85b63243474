// Package boltfile checks the pages of a database file before bbolt trusts them, and has the kernel read such a file in
// large pieces.
package boltfile
