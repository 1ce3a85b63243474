// Notices prints the licence and notice files of all modules that a Go program links. Whoever distributes the program
// ships this output with it; see docs/licences.md. Run the command in the program's module:
//
//	go run github.com/quorate/quorate/cmd/notices ./cmd/acme >NOTICES
//
// The arguments are the same as for go list: build flags such as -tags, and then packages. The output leaves out the
// program's own module. The command prints a warning for each other module that has no licence file.
//
// Exit codes: 0 if the notices were written; 1 after an error; 2 for wrong usage.
package main

import (
	"context"
	"fmt"
	"os"
	"slices"
)

func main() {
	args := os.Args[1:]
	if len(args) == 0 || slices.Contains([]string{"", "-h", "-help", "--help"}, args[0]) {
		fmt.Fprintln(os.Stderr, "usage: notices [BUILD FLAGS] PACKAGE... >NOTICES\nName your program's main package, such as ./cmd/acme.")
		os.Exit(2)
	}
	modules, err := linkedModules(context.Background(), args)
	if err == nil {
		err = write(os.Stdout, os.Stderr, modules)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "notices:", err)
		os.Exit(1)
	}
}
