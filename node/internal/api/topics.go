package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
)

const mostMessages = 10_000 // in one answer

// beforeAll is the ID at which a stream of an empty topic begins. No message has it.
const beforeAll = "0"

func topicOf(c *recipes.Client, r *http.Request) *recipes.Topic[json.RawMessage] {
	return recipes.NewTopic[json.RawMessage](c, r.PathValue("name"))
}

// choosing returns the parsers of the query parameters that select messages. In a query a + decodes to a
// space, but people write the wildcard + unescaped. So the parsers turn such a space back into +.
func choosing(o *recipes.SubscribeOptions) map[string]func(string) error {
	return map[string]func(string) error{
		"only": func(v string) error {
			parts := strings.Split(v, "/")
			for i, p := range parts {
				if p == " " {
					parts[i] = "+"
				}
			}
			o.Only = strings.Join(parts, "/")
			return notEmpty(v)
		},
		"after": func(v string) error { o.After = v; return notEmpty(v) },
		"since": func(v string) (err error) {
			if o.Since, err = time.Parse(time.RFC3339, strings.ReplaceAll(v, " ", "+")); err == nil {
				return nil
			}
			ago, err := notNegative(v)
			if err != nil {
				return fmt.Errorf("it is neither a time, such as 2026-01-31T12:00:00Z, nor an age, such as 10m: %w", err)
			}
			o.Since = time.Now().Add(-ago)
			return nil
		},
	}
}

// serveMessages answers with the newest messages, or with a stream of new messages.
func (a API) serveMessages(w http.ResponseWriter, r *http.Request) {
	var o recipes.SubscribeOptions
	most, read := 20, choosing(&o)
	read["max"] = func(v string) (err error) {
		if most, err = strconv.Atoi(v); wantsStream(r) {
			err = errors.New("a stream has no end, so max does not apply")
		} else if err == nil && (most < 1 || most > mostMessages) {
			err = fmt.Errorf("you can ask for 1 to %d messages", mostMessages)
		}
		return err
	}
	if err := parameters(r, "?only=web/+/errors&since=1h", read); err != nil {
		refuse(w, err)
		return
	}
	if wantsStream(r) {
		a.followMessages(w, r, o)
		return
	}
	var last []*recipes.Message[json.RawMessage]
	err := a.ask(w, r, answerTimeout, func(ctx context.Context, c *recipes.Client) (err error) {
		last, err = topicOf(c, r).Last(ctx, most, o)
		return err
	})
	if err != nil {
		refuse(w, err)
		return
	}
	web.Answer(w, http.StatusOK, last)
}

// followMessages sends each message as an event with its ID. First it sends the ID after which the stream
// starts. So a browser that reconnects misses nothing, even if it had not received a message yet.
func (a API) followMessages(w http.ResponseWriter, r *http.Request, o recipes.SubscribeOptions) {
	if id := strings.TrimSpace(r.Header.Get("Last-Event-ID")); id != "" { // overrides the URL, which a reconnect repeats unchanged
		o.After, o.Since = id, time.Time{}
	}
	var t *recipes.Topic[json.RawMessage]
	from := ""
	err := a.ask(w, r, answerTimeout, func(ctx context.Context, c *recipes.Client) error {
		if t = topicOf(c, r); o.After == "" && o.Since.IsZero() {
			newest, err := t.Last(ctx, 1)
			if err != nil {
				return err
			}
			if o.After = beforeAll; len(newest) > 0 {
				o.After = newest[0].ID
			}
		}
		if from = o.After; from == beforeAll {
			o.After, o.Since = "", time.UnixMilli(0)
		}
		return canFollow(ctx, t, o)
	})
	if err == nil {
		err = a.Streams.Serve(func() {
			s, err := NewStream(w, r)
			if err != nil {
				return
			}
			defer s.Close()
			if from != "" && s.write("id: "+from+"\n\n") != nil {
				return
			}
			for m, err := range t.Follow(r.Context(), o) {
				if err != nil || s.Event(m.ID, "", m) != nil {
					return // the caller or the node has gone
				}
			}
		})
	}
	if err != nil {
		refuse(w, err)
	}
}

// canFollow returns the error with which Follow would fail to start. It runs before the stream
// begins, while a refusal can still be sent as an HTTP status.
func canFollow(ctx context.Context, t *recipes.Topic[json.RawMessage], o recipes.SubscribeOptions) error {
	ctx, cancel := context.WithCancel(ctx)
	all := t.Follow(ctx, o) // this call already asks the cluster and checks the options
	cancel()
	for _, err := range all {
		if !errors.Is(err, context.Canceled) {
			return err
		}
	}
	return nil
}

func (a API) servePublish(w http.ResponseWriter, r *http.Request) {
	var o recipes.PublishOptions
	err := parameters(r, "?path=web/box1/errors", map[string]func(string) error{"path": func(v string) error { o.Path = v; return notEmpty(v) }})
	if err == nil {
		o.ID, err = idempotencyKey(r)
	}
	var v json.RawMessage
	if err == nil {
		v, err = readValue(w, r)
	}
	var got receipt
	if err == nil {
		err = a.ask(w, r, answerTimeout, func(ctx context.Context, c *recipes.Client) (err error) {
			got.ID, err = topicOf(c, r).Publish(ctx, v, o)
			return err
		})
	}
	switch {
	case err == nil:
		web.Answer(w, http.StatusCreated, got)
	case o.ID == "":
		refuse(w, once(err, "look at /v1/topics/NAME/messages before you publish it again; with an Idempotency-Key it is safe to repeat"))
	default:
		refuse(w, err)
	}
}

func (a API) serveForget(w http.ResponseWriter, r *http.Request) {
	err := a.ask(w, r, answerTimeout, func(ctx context.Context, c *recipes.Client) error {
		return topicOf(c, r).Forget(ctx, r.PathValue("subscriber"))
	})
	if err != nil {
		refuse(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// messageLine is the line that delivers a message to a subscriber.
type messageLine struct {
	event
	*recipes.Message[json.RawMessage]
}

// serveSubscriber makes the caller a named subscriber while its connection is open. The caller's
// verdict on a message becomes the result of the handler. The subscriber's position is stored within
// a second, and the answer to the verdict does not wait for that.
func (hs *Holds) serveSubscriber(w http.ResponseWriter, r *http.Request) {
	o := recipes.SubscribeOptions{Owner: hs.Caller(r)}
	if err := parameters(r, "?only=web/+/errors&since=1h", choosing(&o)); err != nil {
		refuse(w, err)
		return
	}
	hs.consume(w, r, func(ctx context.Context, c *recipes.Client, k *consumer) error {
		return topicOf(c, r).Subscribe(ctx, r.PathValue("subscriber"), func(ctx context.Context, m *recipes.Message[json.RawMessage]) error {
			if !k.begin() {
				<-ctx.Done()
				return context.Cause(ctx) // the caller never got it
			}
			defer k.busy.Done()
			var result error // guarded by the lock item.turn
			valid := func() bool { return ctx.Err() == nil && time.Now().Before(m.Deadline()) }
			err := k.offer(ctx, &item{
				line:  func(hold string) any { return messageLine{event{Event: "message", Hold: hold, Fence: m.Fence()}, m} },
				fence: m.Fence(), guard: m, valid: valid,
				finish: func(verdict error) error {
					if errors.Is(context.Cause(ctx), recipes.ErrLost) {
						return recipes.ErrLost
					}
					result = verdict
					return nil
				},
			})
			if err != nil {
				return err
			}
			return result
		}, o)
	})
}
