package api

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/quorate/quorate/internal/text"
)

// parseQuery calls the parser of each query parameter. It rejects an unknown parameter, since the caller expects it to
// have an effect.
func parseQuery(r *http.Request, example string, parsers map[string]func(string) error) error {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return requestError("the query string is invalid", err.Error(), "write each special character as %XX")
	}
	for k, vs := range q {
		do := parsers[k]
		switch {
		case do == nil:
			err = errors.New("unknown parameter")
		case len(vs) > 1:
			err = errors.New("it is given twice")
		default:
			err = do(vs[0])
		}
		if err != nil {
			return requestError(fmt.Sprintf("?%s=%s is not valid", k, vs[0]), err.Error(), adviseExample(r.Method, example))
		}
	}
	return nil
}

// adviseExample advises no DELETE to omit a parameter: it would then delete something else.
func adviseExample(method, example string) string {
	if method == http.MethodDelete {
		return "write it as in " + example
	}
	return "write it as in " + example + ", or omit it"
}

func parseNonNegativeDuration(v string) (time.Duration, error) {
	d, err := text.ParseDuration(v)
	if err == nil && d < 0 {
		err = errors.New("a duration cannot be negative")
	}
	return d, err
}

func requireNonEmpty(v string) error {
	if v == "" {
		return errors.New("an unset variable may be the cause")
	}
	return nil
}

// requireEmptyBody reads the body to its end, since the server notices a closed connection only after that.
// It refuses a body with content, since options in it would be ignored.
func requireEmptyBody(w http.ResponseWriter, r *http.Request) error {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	b = bytes.TrimSpace(b)
	switch {
	case err != nil:
		return requestError("the request body is truncated", err.Error(), "send none")
	case len(b) > 0 && string(b) != "{}" && string(b) != "null":
		return requestError("the request has a body", "this request takes all its options in the URL", "send none")
	}
	return nil
}
