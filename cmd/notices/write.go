package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// write prints the files of the modules. The result has no path of this machine, so two builds give the same bytes.
func write(w, warnings io.Writer, modules []module) error {
	var out bytes.Buffer
	out.WriteString("This program contains the software below, each part under its own licence.\n")
	for _, m := range modules {
		fmt.Fprintf(&out, "\n%s\n%s\nSource: %s\n", strings.Repeat("=", 79), m.name, m.source)
		if len(m.files) == 0 {
			fmt.Fprintf(warnings, "notices: %s has no licence file in %s; find its terms, and add them yourself\n", m.name, m.root)
		}
		for _, path := range m.files {
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			name := strings.TrimPrefix(path, m.root+string(filepath.Separator))
			fmt.Fprintf(&out, "\n--- %s\n\n%s\n", filepath.ToSlash(name), bytes.TrimRight(text, "\r\n"))
		}
	}
	_, err := out.WriteTo(w)
	return err
}
