// Package memberdir reads and writes the files of an etcd member without running it.
//
// A [Dir] names the files. [Look] and [Inspect] read them before a start. [CheckSnapshot], [ImportSnapshot],
// [ImportKept] and [NewCluster] are the steps of a restore. Errors wrap the sentinels of package embed. Like that
// package, memberdir does not promise a stable API.
package memberdir
