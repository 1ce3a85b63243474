package command

// DefaultSocket is where peer looks for a node by default.
const DefaultSocket = "/run/peer/peer.sock"

// Options adapts the commands to a product.
type Options struct {
	// Socket is the control socket to use if neither --socket nor PEER_SOCKET names one. If it is
	// empty, DefaultSocket is used.
	Socket string
}
