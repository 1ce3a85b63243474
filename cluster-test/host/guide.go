package host

import (
	"fmt"
	"slices"
	"strings"
)

// A Place says on which hosts a person runs a block of commands.
type Place int

const (
	Nowhere Place = iota // it is no command, or not for these hosts
	Everywhere
	Once   // on one of them
	InTurn // on one after another
)

// A Block is a fenced piece of a guide in Markdown.
type Block struct {
	Lang  string // "sh", "ini"
	Intro string // the paragraph before it, in one line
	Code  string
}

// Blocks returns the fenced pieces of a text, in order.
func Blocks(text string) []Block {
	var all []Block
	var intro []string
	var open *Block
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		lang, fence := strings.CutPrefix(line, "```")
		switch {
		case open != nil && fence:
			all, open, intro = append(all, *open), nil, nil
		case open != nil:
			open.Code += line + "\n"
		case fence:
			open = &Block{Lang: lang, Intro: strings.Join(intro, " ")}
		case line != "":
			if len(intro) > 0 && intro[len(intro)-1] == "" {
				intro = nil // a new paragraph
			}
			intro = append(intro, line)
		case len(intro) > 0 && intro[len(intro)-1] != "":
			intro = append(intro, "")
		}
	}
	for i := range all {
		all[i].Intro = strings.TrimSpace(all[i].Intro)
	}
	return all
}

// Place reads from the paragraph before the block where it is to be run. Words
// that it does not know are an error: a person might not know them either.
func (b Block) Place() (Place, error) {
	if b.Lang != "sh" {
		return Nowhere, nil
	}
	for begin, p := range map[string]Place{
		"On every machine":             Everywhere,
		"On one of them, once":         Once,
		"On one machine after another": InTurn,
		"A product that embeds a node": Nowhere, // a product's own
	} {
		if strings.HasPrefix(b.Intro, begin) {
			return p, nil
		}
	}
	return Nowhere, fmt.Errorf("where are these commands run? Before them stands %q:\n%s", b.Intro, b.Code)
}

// File returns the block that begins with "# NAME": a file that a person copies.
func File(blocks []Block, name string) (string, error) {
	i := slices.IndexFunc(blocks, func(b Block) bool { return strings.HasPrefix(b.Code, "# "+name) })
	if i < 0 {
		return "", fmt.Errorf("no block begins with # %s", name)
	}
	return blocks[i].Code, nil
}
