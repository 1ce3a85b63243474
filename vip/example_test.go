package vip_test

import (
	"context"
	"log"
	"net/http"
	"net/netip"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/vip"
)

// Each machine runs this. The one that has the addresses serves HTTP on one of them.
func ExampleHold() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "/run/peer/peer.sock") // or a node of this process
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	err = vip.Hold(ctx, client, "web", vip.Options{
		Addresses:     []netip.Prefix{netip.MustParsePrefix("10.0.0.100/24"), netip.MustParsePrefix("fd00::100/64")},
		WaitForDevice: true, // at boot the network may come later
		While: func(ctx context.Context, _ vip.Term) error {
			server := &http.Server{Addr: "10.0.0.100:80", ReadHeaderTimeout: 10 * time.Second}
			defer context.AfterFunc(ctx, func() { server.Close() })()
			return server.ListenAndServe()
		},
	})
	log.Print(err)
}
