package api

import clientv3 "go.etcd.io/etcd/client/v3"

// Guard returns a transaction condition that is true while the hold with that ID is still held.
func (hs *Holds) Guard(id string) (clientv3.Cmp, error) {
	switch entry, _ := hs.byID.Load(id); h := entry.(type) {
	case *hold:
		return h.held.Guard(), nil
	case *item:
		return h.guard.Guard(), nil
	}
	return clientv3.Cmp{}, errNotHeld
}
