// Package repotest checks the repository itself: the exported API, the import rules, the manual and the packaging
// scripts. It has only tests. With -update they regenerate testdata/api.txt and the generated pages.
package repotest
