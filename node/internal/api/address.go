package api

import (
	"context"
	"net/http"

	"github.com/quorate/quorate/internal/web"
)

// AddressPath is where a client of node.Dial asks for the node's IP address. Unlike the status, that costs no
// request to other machines.
const AddressPath = "/v1/address"

// AdvertisedPath is where such a client asks for the IP addresses of all running nodes.
const AdvertisedPath = "/v1/advertised"

// Address serves both paths with the result of find, as JSON.
func Address[T any](find func(context.Context) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		addr, err := find(r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		web.WriteJSON(w, http.StatusOK, addr)
	}
}
