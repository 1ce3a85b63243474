// Package etcdlog makes the logger that etcd gets. It writes to a slog.Logger, keeps warnings about
// what is normal out of the log, and never ends the process.
package etcdlog
