package main

import (
	"context"
	"log"

	"github.com/quorate/quorate/recipes"
)

// Work under a lock stops without quorum. So one reconciler decides under locks who records a camera, and another one
// records without them. Each has a type with only the fields whose change concerns it.

// placeCameras gives each camera to a live machine, by writing that machine into its row.
func placeCameras(ctx context.Context, src recipes.Source, me *recipes.Registration) error {
	type placement struct {
		Machine string `json:"machine"`
	}
	here, placements := placement{me.Instance().ID}, recipes.NewTable[placement](src, cameraTable)
	place := func(ctx context.Context, row recipes.Row[placement], _ *recipes.Held) error {
		if row.Value == here {
			return nil
		}
		return recipes.Transact(ctx, src, func(tx *recipes.Tx) error {
			placements.Put(tx, row.Key, here) // it keeps the other fields, and fails if the camera was deleted
			return nil
		})
	}
	return placements.Reconcile(ctx, recipes.Reconciler[placement]{Among: me, Apply: place})
}

// recordCameras records the cameras whose rows name this machine. A machine that is cut off keeps recording, while the
// others take its cameras too: a second recording is better than none.
func recordCameras(ctx context.Context, src recipes.Source, machine string) error {
	type stream struct {
		Machine string `json:"machine"`
		URL     string `json:"url"`
	}
	record := func(ctx context.Context, row recipes.Row[stream], _ *recipes.Held) error {
		if row.Value.Machine != machine {
			return nil
		}
		log.Printf("recording %q from %q", row.Key, row.Value.URL) // a real recorder runs its pipeline here
		<-ctx.Done()
		log.Printf("stopped %q", row.Key)
		return nil
	}
	return recipes.NewTable[stream](src, cameraTable).Reconcile(ctx, recipes.Reconciler[stream]{StartStale: true, Run: record})
}
