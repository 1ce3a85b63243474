package setting

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/quorate/quorate/internal/disk"
)

const (
	trialFormat    = 1
	maxTrialStarts = 3 // a version that keeps killing the program has failed
)

// trialState is the content of TrialOptions.StateFile. The versions are as in the store, and nil stands for the default.
type trialState struct {
	Format int    `json:"v"`
	Passed []byte `json:"passed,omitempty"`
	Tried  []byte `json:"tried,omitempty"`  // it counts only if Why is set
	Why    string `json:"why,omitempty"`    // Tried is refused, or will be after the last start
	Starts int    `json:"starts,omitempty"` // of the trial; 0 once it has a verdict
	Agents int    `json:"agents,omitempty"` // before the trial
}

func (s trialState) refuses(version []byte) bool {
	return s.Why != "" && s.Starts == 0 && bytes.Equal(version, s.Tried)
}

// restore loads the state, and returns the newest version in it. Nothing that is wrong with the file may prevent a call of f.
func (t *trial[T]) restore(ctx context.Context) *view[T] {
	if err := t.readState(); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			t.warn(err, "the state file is not usable, and is replaced")
		}
		t.adoptStored(ctx)
	}
	tried, err := t.viewOf(t.state.Tried)
	if err != nil || t.state.Starts >= maxTrialStarts {
		t.state.Starts = 0
	}
	if err == nil && t.state.Why != "" {
		return tried
	}
	passed, _ := t.viewOf(t.state.Passed) // readState or the cache has decoded it
	return passed
}

func (t *trial[T]) readState() error {
	b, err := os.ReadFile(t.StateFile)
	if err != nil {
		return err
	}
	var state trialState
	if err := json.Unmarshal(b, &state); err != nil || state.Format != trialFormat {
		return safeError{fmt.Errorf("%s is corrupt, or has another format than %d", t.StateFile, trialFormat)}
	}
	t.state = state
	_, err = t.viewOf(state.Passed) // a new build may reject it
	return err
}

// adoptStored takes the stored version as one that has passed. A reverted version stays stored, so it asks the others first.
func (t *trial[T]) adoptStored(ctx context.Context) {
	t.s.Load() // it waits for this machine's data
	lacksData, cur := t.s.lacksData(), t.s.load()
	t.state.Passed = nil
	if isTried := t.state.Why != "" && bytes.Equal(cur.valid, t.state.Tried); cur.Number != 0 && !isTried {
		if found, _ := t.pollAgents(ctx, cur, requestTimeout, func(census) bool { return true }); found.refusal() == nil {
			t.state.Passed = cur.valid
		}
	}
	if !lacksData && !t.isStopping(ctx) {
		t.record(t.state)
	}
}

// viewOf decodes a version of the state file.
func (t *trial[T]) viewOf(stored []byte) (*view[T], error) {
	if stored == nil {
		return &view[T]{Version: Version[T]{Value: t.s.codec.def}}, nil
	}
	v, err := t.s.decodeVersion(stored)
	return &view[T]{Version: v, raw: stored, valid: stored, newest: versionIDOf(stored)}, err
}

// record is save for a state that holds even if it cannot be written. The next start then repeats the trial.
func (t *trial[T]) record(state trialState) {
	t.state = state
	if err := t.save(state); err != nil {
		t.warn(err, "the state file was not written")
	}
}

func (t *trial[T]) save(state trialState) error {
	state.Format = trialFormat
	b, _ := json.Marshal(state) // bytes and strings cannot fail
	if err := disk.WriteFile(t.StateFile, b, 0o600); err != nil {
		return safeError{err}
	}
	t.state = state
	return nil
}
