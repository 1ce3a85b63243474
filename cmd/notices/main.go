// Notices prints the licences and notices of all modules that a Go program links. A vendor passes them on with the
// program; see docs/licences.md. Run it in the program's module:
//
//	go run github.com/quorate/quorate/cmd/notices ./cmd/acme >NOTICES
//
// Its arguments are those of go list: build flags such as -tags, and then packages. It leaves out the program's own
// module, and warns of each other module that has no licence file.
//
// Exit codes: 0 the notices are written; 1 they are not; 2 wrong usage.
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
	modules, err := linked(context.Background(), args)
	if err == nil {
		err = write(os.Stdout, os.Stderr, modules)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "notices:", err)
		os.Exit(1)
	}
}
