package member

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/quorate/quorate/cluster-test/bench/figure"
)

const ourModule = "github.com/quorate/quorate"

// binary is the size of peer as a product would ship it.
func binary(ctx context.Context, dir string) ([]figure.Row, error) {
	root, err := moduleRoot(ctx)
	if err != nil {
		return nil, err
	}
	out := filepath.Join(dir, "peer")
	if _, err := goTool(ctx, root, "build", "-trimpath", "-ldflags", "-s -w", "-o", out, "./cmd/peer"); err != nil {
		return nil, err
	}
	info, err := os.Stat(out)
	if err != nil {
		return nil, err
	}
	return []figure.Row{figure.AtMost("peer, stripped", float64(info.Size())/1e6, "MB", 45, "")}, nil
}

// moduleRoot is where Quorate's own go.mod lies: the bench runs in cluster-test.
func moduleRoot(ctx context.Context) (string, error) {
	out, err := goTool(ctx, ".", "list", "-m", "-f", "{{.Dir}}", ourModule)
	if err != nil {
		return "", err
	}
	return string(out[:len(out)-1]), nil
}

func goTool(ctx context.Context, dir string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOWORK=off")
	out, err := cmd.Output()
	if err != nil {
		var stderr []byte
		if e, ok := err.(*exec.ExitError); ok {
			stderr = e.Stderr
		}
		return nil, fmt.Errorf("go %v: %w\n%s", args, err, stderr)
	}
	return out, nil
}
