package diagnosis

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
)

// pageFormat is the version of a Page in JSON. A build reads all versions, and ignores unknown fields.
const pageFormat = 1

// The bounds of a page. The sender keeps them, and the receiver enforces them.
const (
	mostProblems = 8  // of one machine
	mostSheets   = 16 // machines whose problems a node reads, or passes on
	longestShort = 64 // bytes of a code, a digest, a name
	longestWhat  = 400
	longestText  = 800 // of a cause, and of an advice
)

// Well is the digest of a machine without problems. An older version has the empty digest.
const Well = "0"

// markLen is the length of the first part of a digest, which depends only on the codes. Gossip carries only
// that part, so a number that changes in a text is not announced to all machines.
const markLen = 8

// A Sheet has the present problems of one machine, as it tells them to the others.
type Sheet struct {
	ID       string            `json:"id"`
	Digest   string            `json:"digest"` // empty if they are not known
	Problems []problem.Problem `json:"problems,omitempty"`
	More     int               `json:"more,omitempty"` // how many were left out
	Hung     []observe.Hang    `json:"hung,omitempty"`

	at time.Time // when the ages in Hung were true
}

// A Page is what a node answers when it is asked for its problems.
type Page struct {
	Format int     `json:"format"`
	Own    Sheet   `json:"own"`
	Relays string  `json:"relays,omitempty"` // the digest of Others
	Others []Sheet `json:"others,omitempty"` // only on the leader's node; see Facts.relay
}

// newSheet returns the sheet of a machine with these problems.
func newSheet(id string, ps []problem.Problem, hung []observe.Hang, now time.Time) Sheet {
	if len(ps) == 0 {
		return Sheet{ID: id, Digest: Well}
	}
	s := Sheet{ID: id, Problems: ps, Hung: hung}.bounded(now)
	var codes []string
	for _, p := range ps {
		codes = append(codes, p.Code)
	}
	s.Digest = digest(codes) + digest(s.Problems)
	return s
}

func digest(v any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", v))
	return hex.EncodeToString(sum[:markLen/2])
}

// Mark returns the part of a digest that gossip carries.
func Mark(digest string) string { return digest[:min(len(digest), markLen)] }

// bounded returns a copy that keeps the bounds, and whose texts are safe to print.
func (s Sheet) bounded(now time.Time) Sheet {
	b := Sheet{ID: rules.Tidy(s.ID, longestShort), Digest: rules.Tidy(s.Digest, longestShort), More: max(s.More, len(s.Problems)-mostProblems, 0), at: now}
	for _, p := range s.Problems[:min(len(s.Problems), mostProblems)] {
		b.Problems = append(b.Problems, problem.Problem{Code: cut(p.Code, longestShort), What: cut(p.What, longestWhat), Why: cut(p.Why, longestText), Do: cut(p.Do, longestText)})
	}
	for _, h := range s.Hung[:min(len(s.Hung), mostProblems)] {
		b.Hung = append(b.Hung, h.Tidy())
	}
	return b
}

// cut shows where it has cut, so that nobody types half a command.
func cut(text string, most int) string {
	if len(text) <= most {
		return rules.Tidy(text, most)
	}
	return rules.Tidy(text, most-len("…")) + "…"
}

// aged returns the sheet with the ages of that time.
func (s Sheet) aged(now time.Time) Sheet {
	s.Hung = slices.Clone(s.Hung)
	for i := range s.Hung {
		s.Hung[i].Age += now.Sub(s.at)
	}
	s.at = now
	return s
}

// Encode returns the page as it is sent at that time.
func (p Page) Encode(now time.Time) []byte {
	p.Format, p.Own, p.Others = pageFormat, p.Own.aged(now), slices.Clone(p.Others)
	for i, s := range p.Others {
		p.Others[i] = s.aged(now)
	}
	b, _ := json.Marshal(p) // cannot fail: texts and numbers
	return b
}

var errPage = errors.New("invalid problem list")

// DecodePage reads the page that another node has just sent.
func DecodePage(b []byte, now time.Time) (Page, error) {
	var sent Page
	if err := json.Unmarshal(b, &sent); err != nil {
		return Page{}, fmt.Errorf("%w: %w", errPage, err)
	}
	if sent.Format < 1 {
		return Page{}, fmt.Errorf("%w: it has no format number", errPage)
	}
	p := Page{Own: sent.Own.bounded(now), Relays: rules.Tidy(sent.Relays, longestShort)}
	for _, s := range sent.Others[:min(len(sent.Others), mostSheets)] {
		p.Others = append(p.Others, s.bounded(now))
	}
	return p, nil
}
