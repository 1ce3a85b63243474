package command

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/kinds"
	"github.com/quorate/quorate/recipes"
)

// queueNoun defines how queues are shown.
var queueNoun = noun[recipes.QueueInfo]{
	name:  "queue",
	about: "queues that have items or a consumer",
	heads: []string{"NAME", "READY", "DELAYED", "TAKEN", "DEAD", "CONSUMERS"},
	cells: func(q recipes.QueueInfo, _ time.Time) []string {
		name := plain(q.Name)
		if q.Paused {
			name += " (paused)"
		}
		if q.Waiting > 0 {
			name += fmt.Sprintf(" (%d waiting)", q.Waiting)
		}
		return []string{name, strconv.Itoa(q.Ready), strconv.Itoa(q.Delayed), strconv.Itoa(q.Taken), strconv.Itoa(q.Dead), strconv.Itoa(len(q.Consumers))}
	},
	text:  queueText,
	list:  kinds.Queues.List,
	get:   kinds.Queues.Get,
	watch: kinds.Queues.Watch,
}

func queueText(q recipes.QueueInfo, now time.Time) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %d ready, %d delayed, ", plain(q.Name), q.Ready, q.Delayed)
	if q.Waiting > 0 {
		fmt.Fprintf(&b, "%d waiting, ", q.Waiting)
	}
	fmt.Fprintf(&b, "%d taken, %d dead", q.Taken, q.Dead)
	if q.Paused {
		b.WriteString(", paused")
	}
	if q.Limits != (recipes.QueueLimits{}) {
		b.WriteString("\nlimits: " + queueLimitsText(q.Limits, ""))
	}
	if len(q.WaitsFor) > 0 {
		b.WriteString(waitsText(q.WaitsFor))
	}
	if len(q.Consumers) == 0 {
		return b.String()
	}
	b.WriteString("\n\n")
	t := newTable(&b)
	fmt.Fprint(t, "CONSUMER\tTAKEN\tSINCE")
	ignored := slices.ContainsFunc(q.Consumers, func(k recipes.QueueConsumer) bool { return k.IgnoresLimits })
	limited := ignored || slices.ContainsFunc(q.Consumers, func(k recipes.QueueConsumer) bool { return k.Limits != recipes.QueueLimits{} })
	if limited {
		fmt.Fprint(t, "\tOWN LIMITS")
	}
	for _, k := range q.Consumers {
		fmt.Fprintf(t, "\n%s\t%d\t%s", plain(k.Owner), k.Taken, since(k.Since, now))
		if limited {
			fmt.Fprint(t, "\t"+queueLimitsText(k.Limits, "none"))
		}
		if k.IgnoresLimits {
			fmt.Fprint(t, " (ignores a limit)")
		}
	}
	t.Flush()
	if ignored {
		b.WriteString("\n\na consumer's own limits do not bind the others; queue limit binds all, except those of older versions")
	}
	if len(q.Working) > 0 {
		workingTable(&b, q.Working, now)
	}
	return b.String()
}

// workingTable lists the taken items, and what waits for each.
func workingTable(w io.Writer, its []recipes.TakenItem, now time.Time) {
	t := newTable(w)
	fmt.Fprint(t, "\n\nTAKEN ITEM\tFENCE\tCONSUMER\tAGE\tATTEMPT\tHOLDS UP")
	for _, it := range its {
		var waiting []string
		if it.Key != "" {
			waiting = append(waiting, "key "+plain(it.Key))
		}
		for _, id := range it.Followers {
			waiting = append(waiting, plain(id))
		}
		id := plain(it.ID)
		if it.Broken {
			id += " (broken)"
		}
		fmt.Fprintf(t, "\n%s\t%d\t%s\t%s\t%d\t%s", id, it.Fence, plain(it.Owner), since(it.Since, now), it.Attempt, cmp.Or(strings.Join(waiting, ", "), "-"))
	}
	t.Flush()
}

// waitsText names the dead letters for which items wait, and the commands that unblock those items.
func waitsText(dead []string) string {
	ids, letters := make([]string, len(dead)), "letters"
	for i, id := range dead {
		ids[i] = plain(id)
	}
	if len(ids) == 1 {
		letters = "letter"
	}
	return fmt.Sprintf("\nitems wait for the dead %s %s\n", letters, strings.Join(ids, ", ")) +
		"queue dead requeue tries one again; waive lets those items go on; drop removes them"
}

func itemTable(w io.Writer, its []recipes.Item[json.RawMessage]) {
	if len(its) == 0 {
		return
	}
	now := time.Now()
	t := newTable(w)
	fmt.Fprintln(t, "ID\tATTEMPTS\tAGE\tWHY\tVALUE")
	for _, it := range its {
		why := "-"
		if it.Why != "" {
			why = plain(it.Why)
		}
		fmt.Fprintf(t, "%s\t%d\t%s\t%s\t%s\n", plain(it.ID), it.Attempt, since(it.Enqueued, now), why, plain(string(it.Value)))
	}
	t.Flush()
}
