// Package populated gives cluster-test what it needs of node/internal/sample/populated.
package populated

import "github.com/quorate/quorate/node/internal/sample/populated"

const Name = populated.Name

var (
	Read      = populated.Read
	Store     = populated.Store
	StoreKeys = populated.StoreKeys
	Use       = populated.Use
)
