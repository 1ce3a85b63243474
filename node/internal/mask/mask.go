// Package mask removes users' data from what a node shows: the keys of a table's rows, and the program's texts about a
// setting that is secret now.
//
// It works where a name or a text is shown, and not where it is made. Lock names are a stored format, journals keep the
// events of earlier versions, and a setting may become secret after its event.
package mask

import (
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/node/internal/events"
	"github.com/quorate/quorate/recipes"
)

// A Mask says what to hide. The zero value hides nothing.
type Mask struct {
	// IsTable reports whether the lock "service/table/…" may be that of a row. If it is nil, rows' keys are shown.
	IsTable func(service, table string) bool
	// IsSecret reports whether a setting may be secret. It may be nil.
	IsSecret func(setting string) bool

	store *Store // if set, it tells the present holders of ordinary locks from those of rows
}

// All hides whatever could be a row's key or a secret. It needs no store.
func All() Mask {
	return Mask{IsTable: func(_, _ string) bool { return true }, IsSecret: func(string) bool { return true }}
}

// rowRedacted replaces the text of an error about a row.
const rowRedacted = "the reason is not shown here, since it may quote a row; see it on the machine: peer status, or peer events"

// splitLockName returns the first two parts of a name that has the form of a row's lock.
func splitLockName(name string) (pair serviceTable, ok bool) {
	parts := strings.SplitN(name, "/", 3)
	if len(parts) < 3 {
		return pair, false
	}
	return serviceTable{parts[0], parts[1]}, true
}

// Lock returns a lock's name. In that of a row, "#" and the fence replace the key; a fence of 0 is left out.
func (m Mask) Lock(name string, fence int64) string {
	pair, ok := splitLockName(name)
	if m.IsTable == nil || !ok || !m.IsTable(pair.service, pair.table) {
		return name
	}
	name = pair.service + "/" + pair.table + "/#"
	if fence != 0 {
		name += strconv.FormatInt(fence, 10)
	}
	return name
}

// heldLock is Lock for one that is held now. Unlike an event, that can be compared with the running reconcilers.
func (m Mask) heldLock(name string, fence int64) string {
	if pair, ok := splitLockName(name); ok && m.store != nil && fence != 0 {
		if isRow, known := m.store.mayBeRow(pair, fence); isRow {
			return All().Lock(name, fence)
		} else if known {
			return name
		}
	}
	return m.Lock(name, fence)
}

// LockInfo hides a row's key in the name of a lock, and in the keys of its claims.
func (m Mask) LockInfo(l recipes.LockInfo) recipes.LockInfo {
	claims := slices.Concat(l.Holders, l.Waiters)
	var fence int64
	if len(claims) > 0 {
		fence = claims[0].Fence
	}
	name := m.heldLock(l.Name, fence)
	if name == l.Name {
		return l
	}
	for i := range claims {
		claims[i].Key = ""
	}
	n := len(l.Holders)
	return recipes.LockInfo{Name: name, Holders: claims[:n:n], Waiters: claims[n:]}
}

// Assignments hides the rows' keys in a service's shared work.
func (m Mask) Assignments(service string, all []recipes.Assignment) []recipes.Assignment {
	all = slices.Clone(all)
	for i, a := range all {
		all[i].Key = m.assignedKey(service, a.Key, a.Fence)
	}
	return all
}

func (m Mask) assignedKey(service, key string, fence int64) string {
	prefix := url.PathEscape(service) + "/"
	return strings.TrimPrefix(m.heldLock(prefix+key, fence), prefix)
}

// quoted matches the result of %q, also if the text was truncated within it.
const quoted = `"(?:[^"\\]|\\.)*"?`

var (
	quotedLock    = regexp.MustCompile(`lock ` + quoted)
	lockRoute     = regexp.MustCompile(`/v1/locks/[^/ ]+`)
	quotedKey     = regexp.MustCompile(`the work on key (` + quoted + `)`)
	quotedSetting = regexp.MustCompile(`the setting (` + quoted + `)`)
)

// unquote returns the text of a match of quoted. It does not resolve the escapes of a truncated one.
func unquote(s string) string {
	if text, err := strconv.Unquote(s); err == nil {
		return text
	}
	return s[1:]
}

// LockNames hides rows' keys in the lock names that a text quotes, or has in a route.
func (m Mask) LockNames(text string) string {
	replace := func(pattern *regexp.Regexp, prefix string, decode, encode func(string) string) {
		text = pattern.ReplaceAllStringFunc(text, func(match string) string {
			name := decode(strings.TrimPrefix(match, prefix))
			if masked := m.Lock(name, 0); masked != name {
				return prefix + encode(masked)
			}
			return match
		})
	}
	replace(quotedLock, "lock ", unquote, strconv.Quote)
	replace(lockRoute, "/v1/locks/", strings.NewReplacer("%2F", "/", "%2f", "/").Replace, func(name string) string { return name })
	return text
}

// isAboutRow reports whether the text of a failing key is about a row. Only that of RunAssigned names a service.
func (m Mask) isAboutRow(service, text string) bool {
	if m.IsTable == nil {
		return false
	}
	match := quotedKey.FindStringSubmatch(text)
	return match == nil || service == "" || m.assignedKey(service, unquote(match[1]), 0) != unquote(match[1])
}

func (m Mask) isSecret(setting string) bool { return m.IsSecret != nil && m.IsSecret(setting) }

// Problem hides rows' keys and the errors about secret settings.
func (m Mask) Problem(p problem.Problem) problem.Problem {
	p.What = m.LockNames(p.What)
	setting := quotedSetting.FindStringSubmatch(p.What)
	switch {
	case p.Code == "key-failing" && m.isAboutRow(p.Subject, p.Why):
		process, _, found := strings.Cut(p.Why, ", ")
		if p.Why = rowRedacted; found && strings.HasPrefix(process, "in the process ") {
			p.Why = process + "; " + rowRedacted
		}
	case p.Code == "value-corrupt" && m.IsTable != nil && strings.Contains(p.Why, "the key "):
		p.Why, p.Do = "the keys are not shown here, since they may be those of rows", "see them and their repair on that machine: peer status"
	case setting != nil && problem.Is(p.Code, problem.FromRecipe) && m.isSecret(unquote(setting[1])):
		p.Why = settingform.Redacted
	}
	return p
}

// Problems returns a copy of the list, with [Mask.Problem] applied.
func (m Mask) Problems(all []problem.Problem) []problem.Problem {
	all = slices.Clone(all)
	for i, p := range all {
		all[i] = m.Problem(p)
	}
	return all
}

// Event hides rows' keys and the program's texts about secret settings.
func (m Mask) Event(e events.Event) events.Event {
	if e.Problem != nil {
		if p := m.Problem(*e.Problem); p != *e.Problem {
			e.Problem, e.Text = &p, p.String()
		}
		return e
	}
	isOf := func(kind string) bool { return strings.Contains(e.Text, "of this "+kind+" ") }
	hideError := func(instead string) {
		if e.Error != "" {
			e.Error = instead
		}
	}
	e.Text = m.LockNames(e.Text)
	isAltered := e.Type == "value_altered"
	isOfRows := isOf("table") || isOf("derivation") || isAltered && strings.HasPrefix(e.Error, `row "`)
	isOfSetting := strings.HasPrefix(e.Type, "setting_") || isOf("setting") || isAltered
	switch {
	case strings.HasPrefix(e.Type, "lock_"), isOf("lock"), strings.HasPrefix(e.Text, "lock "): // the last is a command
		e.Name = m.Lock(e.Name, e.Fence)
	case e.Type == "key_failed" && m.isAboutRow(e.Name, e.Text):
		if strings.HasPrefix(e.Text, "the work on ") {
			e.Text = "the work on a row has failed"
		}
		hideError(rowRedacted)
	case isOfRows && m.IsTable != nil:
		hideError(rowRedacted)
	case isOfSetting && m.isSecret(e.Name):
		if version, _, found := strings.Cut(e.Text, "ignores: "); found {
			e.Text = version + "ignores: " + settingform.RedactedFields
		}
		hideError(settingform.Redacted)
	}
	return e
}
