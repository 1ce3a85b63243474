package problem

import "strings"

// PiecesFor is [Pieces] for a product in which people type program, such as "acme cluster", in the place of
// peer. An empty program means peer. Only commands change, so names and paths that contain the word stay.
func PiecesFor(program, do string) []Piece {
	pieces := Pieces(do)
	for i, p := range pieces {
		if rest, ours := strings.CutPrefix(p.Text, "peer "); ours && p.Command && program != "" {
			pieces[i].Text = program + " " + rest
		}
	}
	return pieces
}

// TextFor returns the text with the commands of that program; see [PiecesFor].
func TextFor(program, text string) string {
	if program == "" {
		return text
	}
	var b strings.Builder
	for _, p := range PiecesFor(program, text) {
		b.WriteString(p.Text)
	}
	return b.String()
}
