// Package etcdpatch holds what depends on etcd's insides: its private fields, the texts in its log by
// which a member steers, and the names of its functions on the stack. Look here first after an update
// of etcd. DESIGN.md lists each correction of etcd.
package etcdpatch
