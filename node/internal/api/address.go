package api

import (
	"context"
	"net/http"

	"github.com/quorate/quorate/internal/web"
)

// AddressPath is where a client of node.Dial asks for the node's IP address. Unlike the status, that costs no
// request to other machines.
const AddressPath = "/v1/address"

// Address answers with the result of own, as a JSON string.
func Address(own func(context.Context) (string, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		addr, err := own(r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		web.Answer(w, http.StatusOK, addr)
	}
}
