package recipes_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A request reaches the machine that polls the sensor.
func ExampleService_ToOwner() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	var readings sync.Map // of the sensors that this machine has now
	mux := http.NewServeMux()
	mux.HandleFunc("/sensors/{name}", func(w http.ResponseWriter, r *http.Request) {
		if reading, ok := readings.Load(r.PathValue("name")); ok {
			fmt.Fprint(w, reading)
		} else {
			w.WriteHeader(http.StatusMisdirectedRequest)
		}
	})
	server := httptest.NewServer(mux)
	defer server.Close()
	me, err := n.Register(ctx, recipes.Instance{Service: "pollers", Addr: server.Listener.Addr().String()})
	if err != nil {
		log.Fatal(err)
	}
	go me.RunAssigned(ctx, slices.Values([]string{"s01", "s02"}), func(ctx context.Context, sensor string, _ *recipes.Held) error {
		readings.Store(sensor, "21 °C")
		defer readings.Delete(sensor)
		<-ctx.Done()
		return context.Cause(ctx)
	})

	pollers := n.Service("pollers")
	client := &http.Client{Transport: pollers.RoundTripper()}
	req, err := http.NewRequestWithContext(pollers.ToOwner(ctx, "s01"), "GET", "http://pollers/sensors/s01", nil)
	if err != nil {
		log.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		log.Fatal(err)
	}
	defer resp.Body.Close()
	reading, err := io.ReadAll(resp.Body)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(reading))
	// Output: 21 °C
}
