// Share generates the man pages and shell completions that a package of peer installs below
// /usr/share. They are derived from the commands themselves.
//
//	go run ./cmd/peer/share DIR
package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/command"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: share DIR")
		os.Exit(2)
	}
	if err := write(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "share:", err)
		os.Exit(1)
	}
}

// completions maps each shell to the path at which it looks for peer's completion script.
var completions = map[string]string{
	"bash": "bash-completion/completions/peer",
	"zsh":  "zsh/vendor-completions/_peer",
	"fish": "fish/vendor_completions.d/peer.fish",
}

func write(dir string) error {
	files := map[string]string{}
	for shell, file := range completions {
		text, err := run("completion", shell)
		if err != nil {
			return err
		}
		files[file] = text
	}
	pages, err := manPages()
	if err != nil {
		return err
	}
	for name, text := range pages {
		files["man/man1/"+name+".1"] = text
	}
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
	}
	return nil
}

// run runs peer with args in this process, and returns its output.
func run(args ...string) (string, error) {
	app := command.App()
	var out, errs bytes.Buffer
	app.Writer, app.ErrWriter = &out, &errs
	if code := command.Run(context.Background(), app, append([]string{"peer"}, args...)); code != 0 {
		return "", fmt.Errorf("peer %q ended with %d: %s", args, code, &errs)
	}
	return out.String(), nil
}

// visible are the commands that help shows.
func visible(all []*cli.Command) (commands []*cli.Command) {
	for _, c := range all {
		if !c.Hidden {
			commands = append(commands, c)
		}
	}
	return commands
}
