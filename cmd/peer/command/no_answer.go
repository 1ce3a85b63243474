package command

import (
	"context"
	"errors"

	"github.com/urfave/cli/v2"
)

// questions are the commands whose exit code 3 means "no": a thing is missing, or a condition is false. Each has the flag
// that makes it such a command, or "" if it always is one. A command whose job is to wait is not among them.
var questions = map[string]string{
	"status": "check",
	"kv get": "", "kv put": "if-revision", "kv del": "if-revision",
	"setting set": "if-version", "setting delete": "", "setting rollback": "", "setting secret": "", "setting forget": "",
	"lock": "try", "lock break": "", "semaphore": "try", "semaphore break": "", "semaphore rm": "", "election transfer": "",
	"queue lookup": "", "queue cancel": "", "queue remove": "", "queue break": "",
	"queue dead requeue": "", "queue dead waive": "", "queue dead drop": "",
	"topic forget": "", "topic skip": "", "topic purge": "", "topic rm": "",
	"schedule trigger": "", "schedule remove": "", "registry resolve": "", "registry assign": "",
}

// withTimeoutsAsErrors makes the questions exit with 1 when they time out, so that a script can tell "no" from "no answer".
func withTimeoutsAsErrors(parents string, commands []*cli.Command) []*cli.Command {
	for _, cmd := range commands {
		words := parents + cmd.Name
		withTimeoutsAsErrors(words+" ", cmd.Subcommands)
		flag, isQuestion := questions[words]
		if !isQuestion {
			continue
		}
		run := cmd.Action
		cmd.Action = func(cliCtx *cli.Context) error {
			err := run(cliCtx)
			timedOut := codeOf(err) == codeFalse && errors.Is(err, context.DeadlineExceeded)
			if timedOut && (flag == "" || isOn(cliCtx, flag)) {
				return &codedError{codeError, err}
			}
			return err
		}
	}
	return commands
}

// isOn reports whether a flag is given, other than as in --try=false.
func isOn(cliCtx *cli.Context, flag string) bool {
	return cliCtx.IsSet(flag) && cliCtx.Value(flag) != false
}
