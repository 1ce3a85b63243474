package bootstrap_test

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/bootstrap"
)

// A node without the route answers 404, as an older build does. The caller then names it as missing.
func TestRecordsOfOlderBuild(t *testing.T) {
	t.Parallel()
	id := acme(t)
	s := serve(t, "acme", id.server, attest(), nil)
	if _, err := asker(t, "acme", id.client, nil).Records(t.Context(), s.addr, "any", []byte("{}")); !errors.Is(err, bootstrap.ErrVersion) {
		t.Errorf("got %v", err)
	}
}
