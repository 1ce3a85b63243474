// Package uptime reads the one clock that all programs of a machine share, and that nobody can set.
package uptime
