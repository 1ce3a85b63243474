package page

import (
	"bytes"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html"
)

// forms is a screen without a browser: it follows links and sends forms itself, and costs almost nothing.
type forms struct {
	t    *testing.T
	url  *url.URL
	page *html.Node
}

var formClient = &http.Client{Timeout: 2 * patience}

func (f *forms) load(r *http.Response, err error) error {
	if err != nil {
		return err
	}
	defer r.Body.Close()
	f.url = r.Request.URL
	f.page, err = html.Parse(r.Body)
	return err
}

func (f *forms) open(url string) {
	f.t.Helper()
	if err := f.load(formClient.Get(url)); err != nil {
		f.t.Fatal(err)
	}
}

func attr(n *html.Node, key string) string {
	for _, a := range slices.Backward(n.Attr) {
		if a.Key == key {
			return a.Val
		}
	}
	return ""
}

// textOf returns the text that is visible in n, with single blanks.
func textOf(n *html.Node) string {
	var all func(*html.Node) string
	all = func(n *html.Node) (text string) {
		if n.Type == html.TextNode {
			return n.Data
		}
		for c := range n.ChildNodes() {
			if c.Type == html.TextNode || (c.Data != "head" && c.Data != "details") {
				text += all(c)
			}
		}
		return text
	}
	return strings.Join(strings.Fields(all(n)), " ")
}

func (f *forms) find(label string, tags ...string) *html.Node {
	f.t.Helper()
	for n := range f.page.Descendants() {
		if n.Type == html.ElementNode && slices.Contains(tags, n.Data) && strings.HasPrefix(textOf(n), label) {
			return n
		}
	}
	f.t.Fatalf("nothing is called %q:\n%s", label, textOf(f.page))
	return nil
}

func (f *forms) at(path string) string { return f.url.ResolveReference(&url.URL{Path: path}).String() }

func (f *forms) press(label string) func() error {
	f.t.Helper()
	n, done := f.find(label, "a", "button"), make(chan error, 1)
	if n.Data == "a" {
		return func() error { return f.load(formClient.Get(f.at(attr(n, "href")))) }
	}
	var body bytes.Buffer
	form, w := n.Parent, multipart.NewWriter(&body)
	for e := range form.Descendants() {
		switch name, kind := attr(e, "name"), attr(e, "type"); {
		case name == "" || (e.Data == "button" && e != n) || (kind == "checkbox" && attr(e, "checked") == ""):
		case kind == "file":
			content, err := os.ReadFile(attr(e, "value"))
			if err != nil {
				f.t.Fatal(err)
			}
			part, _ := w.CreateFormFile(name, "chosen")
			part.Write(content)
		case kind == "checkbox" && attr(e, "value") == "":
			w.WriteField(name, "on")
		default:
			w.WriteField(name, attr(e, "value"))
		}
	}
	w.Close()
	to := f.at(attr(form, "action"))
	go func() { done <- f.load(formClient.Post(to, w.FormDataContentType(), &body)) }()
	return func() error { return <-done }
}

// set gives the field in that label an attribute.
func (f *forms) set(label, key, value string) {
	f.t.Helper()
	for n := range f.find(label, "label").Descendants() {
		if n.Data == "input" {
			n.Attr = append(n.Attr, html.Attribute{Key: key, Val: value})
		}
	}
}

func (f *forms) tick(label string)       { f.set(label, "checked", "yes") }
func (f *forms) fill(label, text string) { f.set(label, "value", text) }
func (f *forms) choose(file string)      { f.set("Backup file", "value", file) }
func (f *forms) picture(string)          {}

func (f *forms) save(label string) string {
	f.t.Helper()
	r, err := formClient.Get(f.at(attr(f.find(label, "a"), "href")))
	if err != nil {
		f.t.Fatal(err)
	}
	defer r.Body.Close()
	file := filepath.Join(f.t.TempDir(), "saved.backup")
	content, err := io.ReadAll(r.Body)
	if err == nil {
		err = os.WriteFile(file, content, 0o600)
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return file
}

func (f *forms) shown() shown {
	s := shown{Text: textOf(f.page)}
	for n := range f.page.Descendants() {
		switch {
		case n.Type == html.ElementNode && n.Data == "details":
			s.Details = textOf(n)
		case attr(n, "name") == "note":
			s.Note = new(attr(n, "value"))
		case attr(n, "id") == "code":
			s.Code = textOf(n)
		case attr(n, "id") == "link":
			s.Link = textOf(n)
		}
	}
	return s
}
