package backup

import (
	"fmt"
	"strings"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/node/internal/rollback"
)

// KeepRows is the value of Options.Tables that leaves rows as they are.
const KeepRows = string(rollback.KeepRows)

// sparedRows begins Restored.Spared if rows were kept. Clients of all later versions rely on it; see CheckRowsKept.
const sparedRows = "rows of tables"

const maxNamedTables = 10

func (o Options) keepsRows() bool { return o.Tables == KeepRows }

// CheckTablesOption checks the value of Options.Tables.
func CheckTablesOption(tables string) error {
	switch rollback.RowPolicy(tables) {
	case rollback.RefuseRows, rollback.KeepRows, rollback.RollBackRows:
		return nil
	}
	return problem.Refuse(embed.ErrSnapshot, "restore-tables", "nothing was restored",
		fmt.Sprintf("RestoreOptions.Tables is %q", tables), `set it to "keep" or "rollback", or leave it empty`)
}

// CheckRowsKept returns an error if a remote node has ignored the request to keep rows. spared is from its response.
func CheckRowsKept(tables, spared string) error {
	if tables != KeepRows || strings.HasPrefix(spared, sparedRows) {
		return nil
	}
	return problem.Refuse(embed.ErrSnapshot, "restore-tables", "nothing was restored",
		"this node's version cannot keep the rows of tables", "upgrade the node, or run the command on one that is upgraded")
}

func rowsDifferProblem(tables []string) problem.Problem {
	names := strings.Join(tables[:min(len(tables), maxNamedTables)], ", ")
	if more := len(tables) - maxNamedTables; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return problem.Problem{
		Code: "restore-tables",
		What: "nothing was restored, because the rows of these tables differ from the snapshot: " + names,
		Why:  "a running cluster can roll back rows, but not the jobs, messages and rows with a TTL that were committed with them",
		Do: "add --tables keep to restore only other keys and settings, or --tables rollback to roll the rows back too; " +
			"to roll back everything, " + offlineRestoreHint,
	}
}

// undoArguments returns the arguments of the command that undoes a restore by one transaction.
func undoArguments(kept, tables string) string {
	if tables == "" {
		return kept
	}
	return kept + " --tables " + tables
}
