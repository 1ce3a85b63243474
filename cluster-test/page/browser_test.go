package page

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

var pictures = flag.String("pictures", "", "keep the pictures that are taken of the page in this `directory`")

// patience is for what takes a moment on a quiet machine.
const patience = time.Minute

// A tab is a page in a headless Chromium. What it complains of fails the test.
type tab struct {
	t   *testing.T
	ctx context.Context

	mu         sync.Mutex
	complaints []string
}

// openTab starts a browser, or skips the test where none is.
func openTab(t *testing.T) *tab {
	t.Helper()
	var path string
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if found, err := exec.LookPath(name); err == nil {
			path = found
			break
		}
	}
	if path == "" {
		t.Skip("no Chromium is installed here, so nobody has looked at the status page in a browser")
	}
	opts := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(path),
		chromedp.Flag("disable-quic", true),
		chromedp.Flag("disable-component-update", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"), // it talks to the test alone
		chromedp.StartTimeout(patience))
	if os.Geteuid() == 0 {
		opts = append(opts, chromedp.NoSandbox) // which root cannot have
	}
	all, cancelAll := chromedp.NewExecAllocator(t.Context(), opts...)
	ctx, cancel := chromedp.NewContext(all)
	t.Cleanup(func() { cancel(); cancelAll() })
	b := &tab{t: t, ctx: ctx}
	if err := chromedp.Listen(ctx, func(event any) {
		switch e := event.(type) {
		case *log.EventEntryAdded:
			b.complain(e.Entry.Text + " " + e.Entry.URL)
		case *runtime.EventExceptionThrown:
			b.complain((&chromedp.ExceptionError{ExceptionDetails: e.ExceptionDetails}).Error())
		}
	}); err != nil {
		t.Fatalf("start %s: %v", path, err)
	}
	call(b, log.Enable, cdp.Empty{})
	return b
}

func (b *tab) complain(text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.complaints = append(b.complaints, text)
}

// quiet fails the test for what the browser has complained of, and forgets it.
func (b *tab) quiet() {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, text := range b.complaints {
		b.t.Errorf("the browser says: %s", text)
	}
	b.complaints = nil
}

func do[T any](b *tab, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	v, err := chromedp.Run(ctx, action)
	if err != nil {
		b.t.Fatal(err)
	}
	return v
}

func call[P, R any](b *tab, command cdp.Command[P, R], params P) R {
	b.t.Helper()
	return do(b, func(ctx context.Context, t *chromedp.Target) (R, error) { return cdp.Call(ctx, t, command, params) })
}

// eval is the value of a JavaScript expression in the page.
func eval[T any](b *tab, js string) T {
	b.t.Helper()
	return do(b, chromedp.Evaluate[T](js))
}

// follow clicks a link or submits a form, and waits for the new page. An expression fails while its page is replaced.
func (b *tab) follow(selector chromedp.CSS) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	if _, err := chromedp.RunResponse(ctx, chromedp.Click(selector)); err != nil {
		b.t.Fatal(err)
	}
}

// await waits until a JavaScript expression is true in the page.
func (b *tab) await(js string) {
	b.t.Helper()
	for end := time.Now().Add(patience); !eval[bool](b, js); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatalf("never came true: %s\nthe page says:\n%s", js, eval[string](b, "document.body.innerText"))
		}
	}
}

// look looks at the page on a phone, a tablet and a large screen: it must not be wider than the
// screen. If there are to be pictures, they are in light and in dark.
func (b *tab) look(name string) {
	b.t.Helper()
	schemes := []string{"light"}
	if *pictures != "" {
		schemes = append(schemes, "dark")
	}
	for _, width := range []int64{360, 768, 1040, 1160, 1440} {
		for _, scheme := range schemes {
			b.resize(width, 1600, scheme)
			if got := eval[int64](b, "document.scrollingElement.scrollWidth"); got > width {
				b.t.Errorf("%s: the page is %d pixels wide on a screen of %d", name, got, width)
			}
			if *pictures != "" {
				b.picture(filepath.Join(*pictures, fmt.Sprintf("%s-%d-%s.png", strings.ReplaceAll(name, " ", "-"), width, scheme)), chromedp.CaptureScreenshot())
			}
		}
	}
}

func (b *tab) resize(width, height int64, scheme string) {
	b.t.Helper()
	call(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: width, Height: height, DeviceScaleFactor: 1, Mobile: width < 500})
	call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
}

// heard are the things of that role as a screen reader announces them.
func (b *tab) heard(role string) (names []string) {
	b.t.Helper()
	for _, n := range call(b, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{}).Nodes {
		var is, name string
		if n.Role != nil && json.Unmarshal(n.Role.Value, &is) == nil && is == role && n.Name != nil && json.Unmarshal(n.Name.Value, &name) == nil {
			names = append(names, name)
		}
	}
	return names
}

func (b *tab) picture(path string, take chromedp.Action[[]byte]) {
	b.t.Helper()
	if err := os.WriteFile(path, do(b, take), 0o644); err != nil {
		b.t.Fatal(err)
	}
}
