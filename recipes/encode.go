package recipes

import (
	"errors"
	"reflect"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/values"
)

// checkPayloadType warns once about a type that can be sent but not received.
func checkPayloadType[T any](c *Client) {
	t := reflect.TypeFor[T]()
	if !values.Undecodable(t) {
		return
	}
	if _, warned := c.reportedTypes.LoadOrStore(t, true); !warned {
		c.warn(Event{Type: "type_undecodable", Name: t.String(),
			Text: "the type is or contains an interface with methods, which JSON can decode only if it is nil; " +
				"use a concrete type, or implement UnmarshalJSON"})
	}
}

// encodeValue returns the stored form of a value.
func encodeValue(v any) ([]byte, error) {
	b, err := values.Encode(v)
	if err != nil {
		return nil, explainLoss(err)
	}
	return b, values.CheckDepth(b, ErrValue)
}

// encodePayload is encodeValue for an item or a message. It refuses data that reaches no reader, and warns once for each
// type of other data that would not read back.
func encodePayload[T any](c *Client, v T) ([]byte, error) {
	b, altered, err := values.EncodeSent(v)
	if err != nil {
		return nil, explainLoss(err)
	}
	if altered != nil {
		t := reflect.TypeFor[T]()
		if _, warned := c.reportedTypes.LoadOrStore(t, true); !warned {
			c.warn(Event{Type: "value_altered", Name: t.String(), Error: altered.Error(), Text: "a job or a message would not read back; " + lossAdvice})
		}
	}
	return b, values.CheckDepth(b, ErrValue)
}

const lossAdvice = `give that part a type that JSON can restore, such as []byte for text that is not UTF-8, or tag it json:"-"`

// explainLoss turns a values.LossError into ErrValue, and returns any other error as it is.
func explainLoss(err error) error {
	if _, isLoss := errors.AsType[values.LossError](err); isLoss {
		return problem.RefuseCause(ErrValue, err, "value-unreadable", "the value would not read back", err.Error(), "correct it; or "+lossAdvice)
	}
	return err
}
