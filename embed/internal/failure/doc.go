// Package failure has the sentinels of package embed, and the refusals that several of its packages
// share. Package embed exports the sentinels under the same names.
package failure
