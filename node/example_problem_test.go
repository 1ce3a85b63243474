package node_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/quorate/quorate/node"
)

func checkLicence() error { return errors.New("it expired on 1 March") }

func ExampleNode_SetProblem() {
	n, err := node.Start(context.Background(), node.Config{}) // a single node on a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	n.SetProblem("licence-expired", checkLicence())
	for _, p := range n.Status().Problems {
		fmt.Println(p.What)
	}
}
