// Package etcdlog makes the logger that etcd gets. It writes to a slog.Logger, lowers warnings about normal events to
// debug level, and never ends the process.
package etcdlog
