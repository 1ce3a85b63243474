package bootstrap_test

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/bootstrap"
)

// A node without the route answers 404, as an older build does. The caller then refuses before round 1.
func TestSecretOfOlderBuild(t *testing.T) {
	t.Parallel()
	id := acme(t)
	s := serve(t, "acme", id.server, attest(), nil)
	if _, err := asker(t, "acme", id.client, nil).Secret(t.Context(), s.addr, bootstrap.SecretRequest{Step: "look"}); !errors.Is(err, bootstrap.ErrVersion) {
		t.Errorf("got %v", err)
	}
}
