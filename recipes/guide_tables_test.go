package recipes_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// A User is a row. It is stored as JSON, so its fields must be exported.
type User struct {
	Email    string
	Welcomed bool
}

// signUp stores a user, reserves the address, and enqueues the welcome mail: all of that, or nothing.
func signUp(ctx context.Context, src recipes.Source, email string) (id string, err error) {
	users, emails := recipes.NewTable[User](src, "users"), recipes.NewTable[string](src, "emails")
	return recipes.TransactValue(ctx, src, func(tx *recipes.Tx) (string, error) {
		if _, taken, err := emails.Get(tx, email); taken || err != nil {
			return "", cmp.Or(err, errors.New("the address is taken"))
		}
		id := rand.Text()
		users.Create(tx, id, User{Email: email})
		emails.Create(tx, email, id)
		recipes.NewQueue[string](src, "welcome").EnqueueTx(tx, id)
		return id, nil
	})
}

// welcomeUsers handles the jobs until ctx is done. It updates each user together with the job's ack.
func welcomeUsers(ctx context.Context, src recipes.Source) error {
	users := recipes.NewTable[User](src, "users")
	return recipes.NewQueue[string](src, "welcome").Consume(ctx, 1, func(ctx context.Context, job *recipes.Delivery[string]) error {
		// Send the mail here. The function below may run several times.
		return recipes.Transact(ctx, src, func(tx *recipes.Tx) error {
			u, found, err := users.Get(tx, job.Value)
			if found {
				u.Welcomed = true
				users.Put(tx, job.Value, u)
			}
			job.AckTx(tx)
			return err
		})
	})
}

func ExampleTable() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()
	go welcomeUsers(ctx, n)

	id, err := signUp(ctx, n, "ada@example.org")
	if err != nil {
		log.Fatal(err)
	}
	_, err = signUp(ctx, n, "ada@example.org")
	fmt.Println(err)

	for view := range recipes.NewTable[User](n, "users").Watch(ctx) { // once, and after each change
		u, _, err := view.Get(id)
		if err != nil {
			log.Fatal(err)
		}
		if u.Welcomed {
			fmt.Printf("%+v\n", u)
			break
		}
	}
	// Output:
	// the address is taken
	// {Email:ada@example.org Welcomed:true}
}
