package rules

import (
	"encoding/json"
	"fmt"
)

// rosterJSON is the JSON form of a Roster, in the state file and in answers to other nodes. It includes the roster's
// hash. UnmarshalJSON computes the hash again and compares the two. So a roster is refused if it was edited, or written
// by a build that computes the hash differently.
type rosterJSON struct {
	Cluster  string    `json:"cluster"`
	Voters   int       `json:"voters"`
	Seeds    Hash      `json:"seeds"`
	Attempt  int       `json:"attempt"`
	Founders []Founder `json:"founders"`
	Hash     Hash      `json:"hash"`
}

// MarshalJSON writes the roster and its hash.
func (r Roster) MarshalJSON() ([]byte, error) {
	return json.Marshal(rosterJSON{r.Cluster, r.Voters, r.Seeds, r.Attempt, r.Founders, r.Hash()})
}

// UnmarshalJSON reads what MarshalJSON wrote. The error wraps [ErrRoster] if the roster
// is invalid or does not match its stored hash.
func (r *Roster) UnmarshalJSON(b []byte) error {
	var j rosterJSON
	if err := json.Unmarshal(b, &j); err != nil {
		return fmt.Errorf("read roster: %w", err)
	}
	got := Roster{j.Cluster, j.Voters, j.Seeds, j.Attempt, j.Founders}
	if err := got.Check(); err != nil {
		return fmt.Errorf("read roster: %w", err)
	}
	if h := got.Hash(); h != j.Hash {
		return fmt.Errorf("read roster: %w: its hash is %s, but the stored hash is %s", ErrRoster, h.Short(), j.Hash.Short())
	}
	*r = got
	return nil
}
