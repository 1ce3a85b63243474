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

// reportFormat is the version of a Report's JSON. A build reads all versions, and ignores unknown fields.
const reportFormat = 1

// Both sender and receiver enforce these limits on a report.
const (
	maxProblems  = 8  // of one machine
	maxSummaries = 16 // that a node fetches or relays
	maxNameLen   = 64 // bytes of a code, a digest, a name
	maxWhatLen   = 400
	maxTextLen   = 800 // of a cause, and of an advice
)

// HealthyDigest is the digest of a machine without problems. The empty digest means that they are not known.
const HealthyDigest = "0"

// shortDigestLen is the length of the first part of a digest, which depends only on the codes. Gossip carries only
// that part, so a number that changes in a text is not announced to all machines.
const shortDigestLen = 8

// A Summary lists the current problems of one machine, for its peers.
type Summary struct {
	ID       string            `json:"id"`
	Digest   string            `json:"digest"` // empty if they are not known
	Problems []problem.Problem `json:"problems,omitempty"`
	More     int               `json:"more,omitempty"` // how many were left out
	Hung     []observe.Hang    `json:"hung,omitempty"`

	at time.Time // when the ages in Hung were true
}

// A Report is a node's response to a request for its problems.
type Report struct {
	Format int       `json:"format"`
	Own    Summary   `json:"own"`
	Relays string    `json:"relays,omitempty"` // the digest of Others
	Others []Summary `json:"others,omitempty"` // only on the leader; see summariesToRelay
}

func newSummary(id string, ps []problem.Problem, hung []observe.Hang, now time.Time) Summary {
	if len(ps) == 0 {
		return Summary{ID: id, Digest: HealthyDigest}
	}
	s := Summary{ID: id, Problems: ps, Hung: hung}.sanitize(now)
	var codes []string
	for _, p := range ps {
		codes = append(codes, p.Code)
	}
	s.Digest = digest(codes) + digest(s.Problems)
	return s
}

func digest(v any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", v))
	return hex.EncodeToString(sum[:shortDigestLen/2])
}

// ShortDigest returns the part of a digest that gossip carries.
func ShortDigest(digest string) string { return digest[:min(len(digest), shortDigestLen)] }

// sanitize returns a copy that is within the limits, and whose texts are safe to print.
func (s Summary) sanitize(now time.Time) Summary {
	b := Summary{ID: rules.Tidy(s.ID, maxNameLen), Digest: rules.Tidy(s.Digest, maxNameLen), More: max(s.More, len(s.Problems)-maxProblems, 0), at: now}
	for _, p := range s.Problems[:min(len(s.Problems), maxProblems)] {
		b.Problems = append(b.Problems, problem.Problem{
			Code:    truncate(p.Code, maxNameLen),
			What:    truncate(p.What, maxWhatLen),
			Why:     truncate(p.Why, maxTextLen),
			Do:      truncate(p.Do, maxTextLen),
			Subject: truncate(p.Subject, maxTextLen),
		})
	}
	for _, h := range s.Hung[:min(len(s.Hung), maxProblems)] {
		b.Hung = append(b.Hung, h.Tidy())
	}
	return b
}

// truncate marks the cut with an ellipsis, so that nobody types half a command.
func truncate(text string, limit int) string {
	if len(text) <= limit {
		return rules.Tidy(text, limit)
	}
	return rules.Tidy(text, limit-len("…")) + "…"
}

// asOf returns a copy with the ages in Hung advanced to now.
func (s Summary) asOf(now time.Time) Summary {
	s.Hung = slices.Clone(s.Hung)
	for i := range s.Hung {
		s.Hung[i].Age += now.Sub(s.at)
	}
	s.at = now
	return s
}

// Encode returns the report as JSON, with ages as of now.
func (r Report) Encode(now time.Time) []byte {
	r.Format = reportFormat
	r.Own = r.Own.asOf(now)
	r.Others = slices.Clone(r.Others)
	for i, s := range r.Others {
		r.Others[i] = s.asOf(now)
	}
	b, _ := json.Marshal(r) // cannot fail: texts and numbers
	return b
}

var errInvalidReport = errors.New("invalid problem list")

// DecodeReport parses a report that a peer has just sent.
func DecodeReport(b []byte, now time.Time) (Report, error) {
	var sent Report
	if err := json.Unmarshal(b, &sent); err != nil {
		return Report{}, fmt.Errorf("%w: %w", errInvalidReport, err)
	}
	if sent.Format < 1 {
		return Report{}, fmt.Errorf("%w: it has no format number", errInvalidReport)
	}
	r := Report{Own: sent.Own.sanitize(now), Relays: rules.Tidy(sent.Relays, maxNameLen)}
	for _, s := range sent.Others[:min(len(sent.Others), maxSummaries)] {
		r.Others = append(r.Others, s.sanitize(now))
	}
	return r, nil
}
