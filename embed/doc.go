// Package embed runs one etcd member inside this process.
//
// The main concepts are:
//
//   - [Member] is the running member; [Start] makes one, Stop ends it.
//   - [Config] configures a member; the comment of each field gives its default.
//   - The in-process client ([Member.Client], [Member.NewClient]) is an etcd client
//     whose calls are function calls. A [Seam] lets tests intercept those calls.
//   - [Status] is the member's current state; reading it never blocks.
//   - A virtual member ([StartVirtual]) is the real server without listeners,
//     for testing/synctest.
//
// Package memberdir reads and writes the files of a stopped member. Package clientslot
// provides a client that outlives a member.
//
// Only these packages import etcd's server. Programs may import these packages,
// but their API is not stable; most programs should use package node.
//
// # What ends a member
//
// Stop ends a member. etcd also ends it after a fatal error, such as a failed write
// to its log. The member then dies: Done is closed, Err says why, and the host
// program keeps running. A dead member cannot be cleaned up. Its goroutines, files
// and locks stay until the process ends. A call that etcd was serving on the
// caller's goroutine may never return. A second Start on the directory is refused
// with [ErrRestartProcess].
//
// Two faults end the process, and no code in the process can prevent that. The first
// is a Go panic on one of etcd's goroutines; if etcd logs the panic, OnFatal is
// called first. The second is access to a mapped page of the database after the file
// was truncated. A program that must survive these faults should run the member in a
// process of its own.
//
// # What a host should know
//
// The package installs no signal handler, never exits the process, replaces no
// logger and registers no metric. Importing etcd registers about 74 metric families
// in the default Prometheus registry and handlers under /debug on the default HTTP
// mux; [Gatherer] returns only those families. Starting a member makes etcd
// register promhttp's two families. etcd's transport between members obeys
// HTTPS_PROXY.
//
// Writes are sent once. A write that is refused for lack of space was not sent. Reads
// are retried while the cluster has no leader, until their context ends. History is
// kept for thirty seconds. It is kept for only five seconds while it takes more than
// an eighth of the remaining quota (the quota minus the live data). A watch that
// resumes from an older revision gets a compaction error.
package embed
