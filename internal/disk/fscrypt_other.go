//go:build !linux

package disk

// LockedAbove returns "": only Linux has fscrypt.
func LockedAbove(string) string { return "" }
