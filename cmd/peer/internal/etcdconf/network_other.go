//go:build !linux

package etcdconf

// inNetnsOf calls do. Only Linux has network namespaces.
func inNetnsOf(_ process, do func() error) error { return do() }
