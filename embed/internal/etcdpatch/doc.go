// Package etcdpatch holds all code that depends on etcd's internals: its private fields, its log messages, and its
// function names on the stack. Check it first after upgrading etcd. DESIGN.md lists each workaround.
package etcdpatch
