package recipes_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A server makes itself known for as long as it runs, and is out of picks while its
// own health check fails.
func ExampleClient_Register() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(context.Background())

	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	r, err := client.Register(ctx, recipes.Instance{
		Service: "mail", Addr: "8025", Zone: "rack-7", // at the node's present address
		Metadata: map[string]string{"version": "2.1"},
	}, recipes.RegisterOptions{
		Check: &recipes.Check{Probe: recipes.ProbeHTTP("http://127.0.0.1:8025/health")},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer r.Close(context.Background())
	server := &http.Server{Addr: ":8025", Handler: http.NewServeMux(), ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}

// A client of that service reaches whoever serves.
func ExampleService_RoundTripper() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	web := &http.Client{Transport: client.Service("mail").RoundTripper(recipes.TransportOptions{UnlistedTimeout: 10 * time.Second})}
	resp, err := web.Get("http://mail/inbox/ann")
	if err != nil {
		log.Fatal(err)
	}
	defer resp.Body.Close()
	fmt.Println(resp.Status)
}

func ExampleService_Pick() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	mail := client.Service("mail", recipes.ServiceOptions{Zone: "rack-7"})
	in, err := mail.Pick(recipes.LeastLoaded)
	if err != nil {
		log.Fatal(err)
	}
	defer in.Done()
	fmt.Println("deliver through", in.Addr)
}

// Monitoring by heartbeat: who comes, and who has gone, a TTL and a second after its last one.
func ExampleService_Watch() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	known := map[string]bool{}
	for list, fresh := range client.Service("machines").Watch(ctx) {
		if fresh.Err != nil {
			log.Print("nobody can be seen to come or go: ", fresh.Err)
			continue
		}
		now := map[string]bool{}
		for _, in := range list {
			now[in.ID] = true
			if !known[in.ID] {
				fmt.Println(in.ID, "is there")
			}
		}
		for id := range known {
			if !now[id] {
				fmt.Println(id, "has gone")
			}
		}
		known = now
	}
}

// An agent that nobody calls is seen while it lives, and tells how far it is.
func ExampleRegistration_SetMetadata() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	me, err := client.Register(ctx, recipes.Instance{Service: "agents", ID: "box1", Addr: recipes.NoAddr})
	if err != nil {
		log.Fatal(err)
	}
	defer me.Close(ctx)
	for i := range 10_000 {
		// work
		if err := me.SetMetadata("progress", fmt.Sprint(i/100, " %")); err != nil { // at most one write a second
			log.Fatal(err)
		}
	}
}

// Each source is asked by one of those that live.
func ExampleService_Assign() {
	ctx := context.Background()
	client, err := node.Dial(ctx, "") // in a program that embeds a node, use n.Recipes()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	for _, source := range []string{"10.0.0.7:514", "10.0.0.8:514"} {
		who, err := client.Service("collectors").Assign(source)
		if err == nil && who.ID == "box1" { // this process
			fmt.Println("collect from", source)
		}
	}
}
