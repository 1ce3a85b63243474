package values

import (
	"bytes"
	"encoding/json"
	"reflect"
	"unicode/utf8"
)

// MarshalLine returns v as one line of JSON in UTF-8, without a line break. It does not escape HTML.
//
// In a list, an element that cannot be encoded is replaced by {"unreadable":"why"}, and fields that are too deep are
// replaced as by Fold.
func MarshalLine(v any) ([]byte, error) {
	text, err := encode(v)
	if all := reflect.ValueOf(v); err != nil && all.Kind() == reflect.Slice && all.Type().Elem().Kind() != reflect.Uint8 {
		each := make([][]byte, all.Len())
		for i := range each {
			if each[i], err = encode(all.Index(i).Interface()); err != nil {
				each[i], err = encode(map[string]string{"unreadable": err.Error()})
			}
		}
		text = append(append([]byte("["), bytes.Join(each, []byte(","))...), ']')
	}
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(text) { // Go takes any bytes in the strings of a raw value, and other languages do not
		text = bytes.ToValidUTF8(text, []byte("\uFFFD"))
	}
	if text[0] == '[' {
		text = Fold(text)
	}
	return text, nil
}

func encode(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// Fold takes a result of MarshalLine: an object, or a list of objects. It replaces each of their fields that is deeper
// than MaxDepth by a string with the field's JSON, followed by "too_deep":true.
func Fold(line []byte) []byte {
	if Depth(line) <= MaxDepth {
		return line
	}
	outer := 1 // the depth at which the fields are
	if line[0] == '[' {
		outer = 2
	}
	var out []byte
	depth := 0
	maxDepth := 0
	begin := 0
	copied := 0
	for i := 0; i < len(line); i++ {
		switch line[i] {
		case '"':
			i = closingQuote(line, i)
		case '[', '{':
			if depth == outer {
				begin, maxDepth = i, 0
			}
			depth++
			maxDepth = max(maxDepth, depth-outer)
		case ']', '}':
			depth--
			if depth == outer && maxDepth > MaxDepth {
				text, _ := encode(string(line[begin : i+1])) // a string cannot fail
				out = append(append(out, line[copied:begin]...), text...)
				if line[begin-1] == ':' {
					out = append(out, `,"too_deep":true`...)
				}
				copied = i + 1
			}
		}
	}
	return append(out, line[copied:]...)
}

// Indentation may make a text this many times as large, plus slack bytes.
const (
	maxIndentGrowth = 8
	slack           = 4 << 10
)

// Indent indents valid JSON with two spaces. Indenting costs the size times the depth, so Indent returns compact JSON
// if the text is deeper than MaxDepth, or would grow too much.
func Indent(text []byte) []byte {
	var out bytes.Buffer
	if Depth(text) > MaxDepth || indentedSize(text) > maxIndentGrowth*int64(len(text))+slack {
		json.Compact(&out, text)
	} else {
		json.Indent(&out, bytes.TrimSpace(text), "", "  ")
	}
	return out.Bytes()
}

// indentedSize returns an upper bound for the size of the indented text.
func indentedSize(text []byte) int64 {
	size, depth := int64(len(text)), int64(0)
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = closingQuote(text, i)
		case '[', '{':
			depth++
			size += 1 + 2*depth
		case ']', '}':
			depth--
			size += 1 + 2*depth
		case ',':
			size += 1 + 2*depth
		case ':':
			size++
		}
	}
	return size
}
