package topiclog

import (
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func compareBatches(a, b Batch) int {
	return cmp.Or(cmp.Compare(a.Rev, b.Rev), cmp.Compare(a.Key, b.Key))
}

// Match returns the batches of l that are among keys, and the other keys. It needs no values.
func (l Log) Match(keys []*mvccpb.KeyValue, prefixLen int) (known []Batch, others []string) {
	known = make([]Batch, 0, len(keys))
	for _, kv := range keys {
		if i, found := slices.BinarySearchFunc(l.Batches, Batch{Rev: kv.CreateRevision, Key: string(kv.Key[prefixLen:])}, compareBatches); found {
			known = append(known, l.Batches[i])
		} else {
			others = append(others, string(kv.Key))
		}
	}
	return known, others
}

// Outline returns l together with the known batches, whose array it reuses. The result has all counts and sizes, but no
// messages.
func (l Log) Outline(known []Batch) Log {
	all := append(known, l.Batches...)
	slices.SortFunc(all, compareBatches)
	l.Batches = all[:0]
	for _, b := range all {
		b.lines, b.traces, b.states = nil, nil, nil
		l.add(b)
	}
	return l
}
