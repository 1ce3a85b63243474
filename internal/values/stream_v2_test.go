//go:build goexperiment.jsonv2

package values

import (
	"encoding/json/jsontext"
	"strings"
	"testing"
)

type streamed string

func (s *streamed) MarshalJSONTo(e *jsontext.Encoder) error {
	return e.WriteToken(jsontext.String("sealed:" + string(*s)))
}

func (s *streamed) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	token, err := d.ReadToken()
	*s = streamed(strings.TrimPrefix(token.String(), "sealed:"))
	return err
}

func TestStreamMarshalerIsCalled(t *testing.T) {
	if got, err := Marshal(boxed(streamed("a"))); string(got) != `{"V":"sealed:a"}` {
		t.Errorf("got %s, %v", got, err)
	}
}
