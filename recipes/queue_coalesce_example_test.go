package recipes_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// saveDocument stores a text, and requests that it is indexed.
func saveDocument(ctx context.Context, src recipes.Source, id, text string) error {
	documents, indexing := recipes.NewTable[string](src, "documents"), recipes.NewQueue[string](src, "indexing")
	return recipes.Transact(ctx, src, func(tx *recipes.Tx) error {
		documents.Put(tx, id, text)
		indexing.EnqueueTx(tx, id, recipes.ItemOptions{Coalesce: true, Delay: 2 * time.Second})
		return nil
	})
}

// indexDocuments gets only a document's ID from each job, and reads the current text.
func indexDocuments(ctx context.Context, src recipes.Source, index func(id, text string) error) error {
	documents, indexing := recipes.NewTable[string](src, "documents"), recipes.NewQueue[string](src, "indexing")
	return indexing.Consume(ctx, 4, func(ctx context.Context, d *recipes.Delivery[string]) error {
		text, err := recipes.TransactValue(ctx, src, func(tx *recipes.Tx) (string, error) {
			text, _, err := documents.Get(tx, d.Value)
			return text, err
		})
		if err != nil {
			return err
		}
		return index(d.Value, text)
	})
}

// A burst of edits causes one run, which begins after the last of them.
func ExampleItemOptions_coalesce() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	for _, text := range []string{"draft", "review", "final"} {
		if err := saveDocument(ctx, n, "readme", text); err != nil {
			log.Fatal(err)
		}
	}
	jobs, err := recipes.NewQueue[string](n, "indexing").Len(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(jobs, "job waits")

	indexed := make(chan string)
	go indexDocuments(ctx, n, func(id, text string) error {
		indexed <- id + ": " + text
		return nil
	})
	fmt.Println(<-indexed)
	// Output:
	// 1 job waits
	// readme: final
}
