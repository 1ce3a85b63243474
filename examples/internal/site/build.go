package site

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

// build makes the programs in bin. Each is named after the last element of its package's path. All
// are links to one binary, which picks the program by the name that it was called with. Each
// program has etcd inside, and linking that takes longer than most tests.
func build(bin string, packages ...string) error {
	const each = `{{.ImportPath}}{{"\t"}}{{.Dir}}{{range .GoFiles}}{{"\t"}}{{.}}{{end}}{{range .EmbedFiles}}{{"\t"}}{{.}}{{end}}`
	found, err := run("go", append([]string{"list", "-f", each}, packages...)...)
	if err != nil {
		return err
	}
	if err := os.Mkdir(bin, 0o700); err != nil {
		return err
	}
	programs := strings.Split(strings.TrimSpace(found), "\n")
	// The go command sees the files of the overlay as if they were below the last package.
	last := strings.Split(programs[len(programs)-1], "\t")
	one, dir := path.Join(last[0], "one"), filepath.Join(last[1], "one")
	overlay := map[string]string{}
	add := func(name, text string) error {
		file := filepath.Join(bin, fmt.Sprint("source", len(overlay)))
		overlay[filepath.Join(dir, name)] = file
		return os.WriteFile(file, []byte(text), 0o600)
	}
	// A program cannot be imported, but a copy of it with another name and another main can.
	imported := strings.NewReplacer("\npackage main\n", "\npackage program\n", "\nfunc main() {\n", "\nfunc Main() {\n")
	var names []string
	var imports, cases strings.Builder
	for i, p := range programs {
		f := strings.Split(p, "\t")
		name := path.Base(f[0])
		names = append(names, name)
		fmt.Fprintf(&imports, "import p%d %q\n", i, path.Join(one, name))
		fmt.Fprintf(&cases, "\tcase %q:\n\t\tp%d.Main()\n", name, i)
		for _, file := range f[2:] {
			text, err := os.ReadFile(filepath.Join(f[1], file))
			if err != nil {
				return err
			}
			if err := add(filepath.Join(name, file), strings.TrimPrefix(imported.Replace("\n"+string(text)), "\n")); err != nil {
				return err
			}
		}
	}
	err = add("main.go", fmt.Sprintf("package main\n\nimport \"os\"\nimport \"path/filepath\"\n%s\n"+
		"func main() {\n\tswitch filepath.Base(os.Args[0]) {\n%s\t}\n}\n",
		&imports, &cases))
	if err != nil {
		return err
	}
	text, err := json.Marshal(map[string]any{"Replace": overlay})
	if err != nil {
		return err
	}
	config, program := filepath.Join(bin, "overlay"), filepath.Join(bin, "one")
	if err := os.WriteFile(config, text, 0o600); err != nil {
		return err
	}
	// Omitting debug information saves a third of the link time.
	if _, err := run("go", "build", "-ldflags=-s -w", "-overlay", config, "-o", program, one); err != nil {
		return err
	}
	for _, name := range names {
		if err := os.Link(program, filepath.Join(bin, name)); err != nil {
			return err
		}
	}
	return nil
}

// run returns what a command printed.
func run(name string, args ...string) (string, error) {
	out, err := exec.Command(name, args...).Output()
	if e, ok := err.(*exec.ExitError); ok {
		err = fmt.Errorf("%s %s: %w\n%s", name, args[0], err, e.Stderr)
	}
	return string(out), err
}
