// Package settingform is how the versions of a setting are stored. Package setting writes them, and
// so does a restore; recipes/setting/DESIGN.md describes the format.
package settingform

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	CurrentRoot = "/quorate/v1/set/" // <name>/now is the current version
	HistoryRoot = "/quorate/v1/was/" // <name>/<version> is a previous one

	// RejectersService is the service in which a process registers while it rejects a version, or ignores fields of one.
	RejectersService = "refused-settings"

	// SecretMarkValue is the value of a key that marks a setting as secret. Only the key's existence counts.
	SecretMarkValue = `{"v":1}`
	// Redacted stands in place of an error's text that may quote a secret value.
	Redacted = "the reason is not shown, since it may quote a secret value"
	// RedactedFields stands in place of the names of a secret value's fields.
	RedactedFields = "(not shown, since the setting is secret)"

	// StuckAfter is how long a process may take to apply a version before it logs a warning.
	StuckAfter = 30 * time.Second

	Format     = 1
	MaxHistory = 20 // previous versions
)

// A Header is the first line of a stored version. The rest is the value, as JSON.
type Header struct {
	As      int64     `json:"as,omitempty"`
	At      time.Time `json:"at,omitzero"`
	By      string    `json:"by,omitempty"`
	Deleted bool      `json:"deleted,omitempty"`
	Format  int       `json:"v"`
	Version int64     `json:"version"`
	Write   string    `json:"write,omitempty"` // unique to each write
}

// ErrNewer says that a version has a later format.
var ErrNewer = errors.New("a newer version of this program wrote it; update this one")

// Encode returns the version with that value.
func (h Header) Encode(body []byte) string {
	b, err := json.Marshal(h)
	if err != nil {
		panic(fmt.Sprintf("encode a setting's head: %v", err)) // strings, numbers and the time now cannot fail
	}
	return string(b) + "\n" + string(body)
}

// Decode reads a version.
func Decode(b []byte) (h Header, body []byte, err error) {
	first, body, _ := bytes.Cut(b, []byte("\n"))
	if err := json.Unmarshal(first, &h); err != nil {
		return h, nil, fmt.Errorf("its first line is not the header of a version: %w", err)
	}
	if h.Format > Format {
		return h, nil, ErrNewer
	}
	if h.Format != Format {
		return h, nil, fmt.Errorf("its format is %d, and this build supports %d", h.Format, Format)
	}
	return h, body, nil
}

// IsCurrentKey reports whether key holds the current version of a setting.
func IsCurrentKey(key string) bool {
	return strings.HasPrefix(key, CurrentRoot) && strings.HasSuffix(key, "/now")
}

// SecretMarkKey is the key that marks as secret the setting whose current version is at key. It is beside that key, so one watch
// has both. Writers that do not know it leave it alone.
func SecretMarkKey(key string) string { return strings.TrimSuffix(key, "now") + "secret" }

// IsSecretMarkKey reports whether key is such a mark.
func IsSecretMarkKey(key string) bool {
	name, ok := strings.CutPrefix(key, CurrentRoot)
	return ok && strings.HasSuffix(name, "/secret")
}

// HistoryKey is the key of a previous version of the setting whose current version is at key.
func HistoryKey(key string, version int64) string {
	return fmt.Sprintf("%s%s%016x", HistoryRoot, strings.TrimSuffix(strings.TrimPrefix(key, CurrentRoot), "now"), version)
}

// Replace returns the operations that put next at key, and move current to the history under the number version.
// current is nil if the key does not exist.
func Replace(key string, current []byte, version int64, next string) []clientv3.Op {
	ops := []clientv3.Op{clientv3.OpPut(key, next)}
	if current == nil {
		return ops
	}
	ops = append(ops, clientv3.OpPut(HistoryKey(key, version), string(current)))
	if version > MaxHistory {
		// Each write deletes one old version. A range delete from the first version would walk over
		// all deleted keys until etcd compacts.
		ops = append(ops, clientv3.OpDelete(HistoryKey(key, version-MaxHistory)))
	}
	return ops
}
