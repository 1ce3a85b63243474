package page

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
)

const phone = 360 // pixels

// A phoneTab is a screen in Chromium: as narrow as a phone, and without JavaScript in the page.
type phoneTab struct {
	*tab
	lab *lab
}

func newPhone(l *lab) phoneTab {
	ctx := l.browser.ctx
	if len(l.boxes) > 1 {
		var cancel context.CancelFunc
		ctx, cancel = chromedp.NewContext(ctx, chromedp.WithNewWindow(true))
		l.t.Cleanup(cancel)
		if err := chromedp.Do(ctx); err != nil {
			l.t.Fatal(err)
		}
	}
	p := phoneTab{&tab{t: l.t, ctx: ctx}, l}
	p.resize(phone, 740, "light")
	call(p.tab, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	return p
}

func (p phoneTab) open(url string) {
	p.t.Helper()
	do(p.tab, chromedp.Navigate(url))
}

// click returns a click of the mouse on the first such element whose text begins with label.
func (p phoneTab) click(selector, label string) chromedp.Action[chromedp.Void] {
	p.t.Helper()
	quoted, _ := json.Marshal(label)
	at := eval[[]float64](p.tab, fmt.Sprintf(`[...document.querySelectorAll(%q)].filter(e => e.innerText.trim().startsWith(%s)).slice(0, 1).flatMap(e => {
		e = e.control || e
		e.scrollIntoView({block: "center"})
		const r = e.getClientRects()[0]
		return [r.x + r.width/2, r.y + r.height/2]
	})`, selector, quoted))
	if len(at) == 0 {
		p.t.Fatalf("nothing is called %q:\n%s", label, p.shown().Text)
	}
	return chromedp.MouseClickXY(at[0], at[1])
}

func (p phoneTab) press(label string) func() error {
	p.t.Helper()
	click, done := p.click("a, button", label), make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(p.ctx, 2*patience)
		defer cancel()
		_, err := chromedp.RunResponse(ctx, click)
		done <- err
	}()
	return func() error { return <-done }
}

func (p phoneTab) tick(label string) {
	p.t.Helper()
	do(p.tab, p.click("label", label))
}

func (p phoneTab) fill(label, text string) {
	p.t.Helper()
	p.tick(label)
	eval[bool](p.tab, `document.activeElement.select(), true`)
	call(p.tab, input.InsertText, input.InsertTextParams{Text: text})
}

func (p phoneTab) choose(file string) {
	p.t.Helper()
	do(p.tab, chromedp.SetUploadFiles(chromedp.CSS("[type=file]"), []string{file}))
}

func (p phoneTab) save(label string) string {
	p.t.Helper()
	dir := p.t.TempDir()
	do(p.tab, chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		_, err := chromedp.CallBrowser(ctx, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: dir})
		return err
	}))
	do(p.tab, p.click("a", label))
	var saved []string
	p.lab.until("the download", func() bool {
		saved, _ = filepath.Glob(filepath.Join(dir, "*"))
		if len(saved) != 1 || (filepath.Ext(saved[0]) != ".backup" && filepath.Ext(saved[0]) != ".zip") {
			return false
		}
		info, err := os.Stat(saved[0])
		return err == nil && info.Size() > 0
	})
	return saved[0]
}

func (p phoneTab) shown() shown {
	p.t.Helper()
	return eval[shown](p.tab, `({
		Text: document.body.innerText,
		Details: document.querySelector("details")?.textContent ?? "",
		Note: document.querySelector("[name=note]")?.value ?? null,
		Code: document.querySelector("#code")?.textContent ?? "",
		Link: document.querySelector("#link")?.textContent ?? "",
		Width: document.scrollingElement.scrollWidth,
	})`)
}

func (p phoneTab) picture(file string) {
	p.t.Helper()
	p.tab.picture(file, chromedp.FullScreenshot(100))
}
