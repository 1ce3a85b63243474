package replace

import (
	"cmp"
	"strings"

	"github.com/quorate/quorate/embed/memberdir"
	"github.com/quorate/quorate/embed/tenant"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/settingform"
)

// dataBeforeReset returns the member's directory that peer reset has retained, or "" if the node has had data since.
func (r *Replacement) dataBeforeReset() string {
	kept := r.Dir.LastReset()
	if kept == "" || !disk.IsMissing(memberdir.Dir{Data: r.Dir.Member()}.DB()) {
		return ""
	}
	return r.Dir.RetainedAt(kept).Dir
}

// carryOver copies to the staged data what must not go back in time, however old the snapshot is: an application that
// has been served must not wait for its import again, a secret setting must not be shown, and a revoked certificate
// must not become valid.
func (r *Replacement) carryOver() error {
	next, old := memberdir.Dir{Data: r.Dir.Next()}, memberdir.Dir{Data: cmp.Or(r.beforeReset, r.Dir.Member())}
	if err := next.KeepKeys(old, func(key string) bool { return strings.HasPrefix(key, tenant.BegunRoot) || isSecretMark(key) }); err != nil {
		return err
	}
	return next.KeepVersions(old, tenant.CountsRevocations)
}

// isSecretMark reports whether key marks a setting as secret, also in an application or a namespace.
func isSecretMark(key string) bool {
	return settingform.IsSecretMarkKey(string(recipeKey([]byte(key))))
}
