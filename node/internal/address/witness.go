package address

import (
	"context"
	"encoding/json"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The limits of a witness's work.
const (
	maxQuestions   = 32 // at a time
	maxCandidates  = 8  // for each question
	witnessTimeout = 2 * time.Second
)

// A question asks a witness for a report. It names no port, so that a witness connects only to the node's RPC port.
type question struct {
	Node       string       `json:"node"`
	Entry      string       `json:"entry"` // the node's host name in join, if it has one
	Current    netip.Addr   `json:"current"`
	Candidates []netip.Addr `json:"candidates"`
}

// A report is what a witness knows about the addresses of the node that has asked.
type report struct {
	Witness string       `json:"witness"`
	Named   []netip.Addr `json:"named"`   // where its join list leads
	Reached []netip.Addr `json:"reached"` // the candidates at which the node has just responded
}

// A Witness answers the surveys of other nodes.
type Witness struct {
	ID      string
	Names   *Names
	RPCPort func(node string) uint16
	NodeAt  func(ctx context.Context, rpc netip.AddrPort) string // the ID of the node that responds there, or ""

	questions atomic.Int32
}

// Respond returns the report for a question, both in JSON. It returns nil if the question is invalid, or one too many.
func (w *Witness) Respond(ctx context.Context, text []byte) []byte {
	defer w.questions.Add(-1)
	var q question
	if w.questions.Add(1) > maxQuestions || json.Unmarshal(text, &q) != nil || q.Node == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	port := w.RPCPort(q.Node)
	reached := make([]netip.Addr, min(len(q.Candidates), maxCandidates))
	var probes sync.WaitGroup
	for i, addr := range q.Candidates[:len(reached)] {
		probes.Go(func() {
			if addr.IsGlobalUnicast() && w.NodeAt(ctx, netip.AddrPortFrom(addr, port)) == q.Node {
				reached[i] = addr
			}
		})
	}
	named, known := w.Names.lookUp(ctx, q.Entry)
	if !known { // a witness without DNS votes for no change
		named = []netip.Addr{q.Current}
	}
	probes.Wait()
	reached = slices.DeleteFunc(reached, func(a netip.Addr) bool { return !a.IsValid() })
	text, _ = json.Marshal(report{Witness: w.ID, Named: named, Reached: reached})
	return text
}
