package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/cmd/peer/internal/cmdline"
	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
)

// Exit codes; see the package comment.
const (
	codeError    = 1
	codeUsage    = 2
	codeFalse    = 3
	codeNoQuorum = 4
	codeLost     = 5
	codeConfig   = 78
	codeNotExec  = 126
	codeNotFound = 127
	codeSignal   = 128
)

// codedError is an error that decides the exit code. It must not have a method named ExitCode, because
// urfave/cli would then exit the process itself.
type codedError struct {
	code int
	err  error
}

func (e *codedError) Error() string {
	if e.err == nil {
		return "exit code " + strconv.Itoa(e.code)
	}
	return e.err.Error()
}

func (e *codedError) Unwrap() error { return e.err }

// failure returns an error with an exit code: what is wrong, why, and what to do.
func failure(code int, what, why, do string) error {
	return &codedError{code, &problem.Error{Problem: problem.Problem{Code: "cli", What: what, Why: why, Do: do}}}
}

// unsupported is a failure for a feature that this system lacks.
func unsupported(what, why, do string) error {
	return &codedError{codeError, &problem.Error{Problem: problem.Problem{Code: "cli", What: what, Why: why, Do: do}, Err: errors.ErrUnsupported}}
}

// exit returns an exit code without a message, such as CMD's own code.
func exit(code int) error { return &codedError{code, nil} }

// usage is a usage error of a command that is already running.
func (c *call) usage(what, why string) error { return cmdline.Usage(c.line.Path, what, why) }

// onUsageError turns an error of urfave/cli about a flag's value into our usage error.
func onUsageError(cliCtx *cli.Context, err error, _ bool) error {
	var path []cmdline.Level
	if in, ok := cliCtx.Context.Value(callKey{}).(*call); ok {
		path = in.line.Path
	}
	text := err.Error()
	if before, flag, ok := strings.CutLast(text, " for flag -"); ok {
		name, why, _ := strings.Cut(flag, ": ")
		text = before + " for --" + name + ": " + cmp.Or(flagSyntax(path, name), why)
	}
	return cmdline.Usage(path, text, "")
}

// flagSyntax describes the valid values of a flag, or returns "". urfave/cli itself only reports that it
// could not parse the value.
func flagSyntax(path []cmdline.Level, name string) string {
	for _, l := range path {
		switch cmdline.FlagOf(l.Flags, name).(type) {
		case *cli.IntFlag, *cli.Int64Flag:
			return "it must be an integer"
		}
	}
	return ""
}

// signalError says which signal terminated the command.
type signalError struct{ signal os.Signal }

func (e signalError) Error() string { return "terminated by signal: " + e.signal.String() }

func (e signalError) code() int {
	if n, ok := e.signal.(syscall.Signal); ok {
		return codeSignal + int(n)
	}
	return codeError
}

// codeOf maps an error to the exit code.
func codeOf(err error) int {
	var (
		coded     *codedError
		usageErr  *cmdline.UsageError
		sig       signalError
		exitCoder cli.ExitCoder
	)
	switch {
	case err == nil:
		return 0
	case errors.As(err, &coded):
		return coded.code
	case errors.As(err, &usageErr):
		return codeUsage
	case errors.As(err, &sig):
		return sig.code()
	case errors.Is(err, recipes.ErrLocked), errors.Is(err, recipes.ErrNoCandidate):
		return codeFalse
	case errors.Is(err, recipes.ErrLost):
		return codeLost
	case errors.Is(err, recipes.ErrNoQuorum):
		return codeNoQuorum
	case etcderr.Corrupt(err): // even if the write was retried until its timeout
		return codeError
	case errors.Is(err, context.DeadlineExceeded) && space.Cause(err) == nil: // a write that times out on a full store is an error, not a false condition
		return codeFalse
	case errors.Is(err, context.Canceled): // the product's main cancelled ctx
		return codeSignal + int(syscall.SIGINT)
	case errors.As(err, &exitCoder): // the error is from one of the product's own commands
		return exitCoder.ExitCode()
	}
	return codeError
}

// isRejectedWrite reports whether the cluster rejected a write for lack of space, overload or corrupt data.
func isRejectedWrite(err error) bool {
	if space.Cause(err) != nil {
		return true
	}
	return (etcderr.Busy(err) || etcderr.Corrupt(err)) && !errors.Is(err, recipes.ErrUnknownOutcome)
}

// explainRejection describes a rejected write with the same problem as the HTTP API, for any command.
func explainRejection(err error) error {
	if _, ok := errors.AsType[*codedError](err); ok || !isRejectedWrite(err) {
		return err
	}
	full, p := etcderr.Full(err)
	switch {
	case etcderr.Corrupt(err):
		p = etcderr.CorruptProblem()
	case full == "":
		p = etcderr.BusyProblem()
	}
	return &problem.Error{Problem: p, Err: err}
}

// reportError prints err for the user.
func reportError(w io.Writer, program string, err error) {
	var (
		coded    *codedError
		usageErr *cmdline.UsageError
		p        *problem.Error
	)
	if errors.As(err, &coded) && (coded.err == nil || coded == errReaderClosed) {
		return
	}
	printf := func(format string, args ...any) { printMessage(w, program, format, args...) }
	switch {
	case errors.As(err, &usageErr):
		printf("%s", usageErr)
		if len(usageErr.Path) > 0 {
			printf("usage: %s", cmdline.UsageLine(usageErr.Path))
			printf("help: %s -h", cmdline.PathName(usageErr.Path))
		}
	case errors.As(err, &p):
		printf("%s", p.What)
		if p.Why != "" {
			printf("why: %s", p.Why)
		}
		if p.Do != "" {
			printf("do: %s", p.Do)
		}
	default:
		printf("%v", err)
	}
}

// withProductAdvice replaces the advice in a socket error if app is a product. The original advice applies
// only to the peer binary.
func withProductAdvice(app *cli.App, err error) error {
	p, ok := errors.AsType[*problem.Error](err)
	if cmdline.Marked(app.Flags) || !errors.Is(err, node.ErrSocket) || errors.Is(err, fs.ErrPermission) || !ok {
		return err
	}
	return failure(codeOf(err), p.What, p.Why, "make sure that "+app.Name+" runs, or name its socket with --socket or PEER_SOCKET")
}

// printMessage prefixes every line with the program's name. It escapes control characters, since messages quote names
// and owners that other processes chose.
func printMessage(w io.Writer, program, format string, args ...any) {
	text := escapeControls(strings.TrimRight(fmt.Sprintf(format, args...), "\n"))
	fmt.Fprintf(w, "%s: %s\n", program, strings.ReplaceAll(text, "\n", "\n"+program+": "))
}

// escapeControls writes the control characters of text as in a Go string, so that they cannot affect a terminal.
func escapeControls(text string) string {
	return controlChars.ReplaceAllStringFunc(text, func(c string) string { return strings.Trim(strconv.Quote(c), `"`) })
}

// controlChars matches a control character other than a tab or a line feed.
var controlChars = regexp.MustCompile(`[\x00-\x08\x0b-\x1f\x7f-\x9f]`)

func quote(s string) string { return strconv.Quote(s) }

// errReaderClosed ends a command if the reader of its stdout has closed the pipe, as with "| head". The command prints
// no message, and exits with the code of SIGPIPE.
var errReaderClosed = &codedError{codeSignal + int(syscall.SIGPIPE), errors.New("broken pipe")}

// A commandLine is the command line of a call. It rewrites advice to use the command names of this
// program.
type commandLine struct{ cmdline.Line }

// rewriteCommands rewrites the commands that text mentions, so that the user can type them in this program. Quorate's
// messages say "peer status", but a product may have mounted that command as "acme cluster status". flags
// is appended to each command that talks to a node, unless --socket already follows that command.
func (l commandLine) rewriteCommands(text, flags string) string {
	commands := Commands()
	text = docPages.ReplaceAllStringFunc(text, installedDocPath)
	names := regexp.MustCompile(`\b(?:peer|` + regexp.QuoteMeta(cmdline.PathName(l.MountPath())) + `) ([a-z-]+)( --socket| (?:new|show)\b)?`)
	return names.ReplaceAllStringFunc(text, func(found string) string {
		m := names.FindStringSubmatch(found)
		word, next := m[1], m[2]
		i := slices.IndexFunc(commands, func(c *cli.Command) bool { return c.Name == word })
		switch {
		case i < 0:
			return found
		case flags != "" && next != " --socket" && word != "dev" && needsNode(commands[i], strings.TrimSpace(next)):
			return l.SiblingCommand(flags+" "+word) + next
		}
		return l.SiblingCommand(word) + next
	})
}

// needsNode reports whether a command takes --socket. Some subcommands need no node, such as secret new.
func needsNode(c *cli.Command, sub string) bool {
	if sub := c.Command(sub); sub != nil && cmdline.FlagOf(c.Flags, "socket") == nil {
		c = sub
	}
	return cmdline.CommandLevel(c).AcceptsFlag("socket")
}

// docPages matches the documentation pages that a text names.
var docPages = regexp.MustCompile(`\bdocs/[a-z-]+\.md\b`)

// docDir is where the packages of peer install the documentation.
var docDir = "/usr/share/doc/peer"

// installedDocPath returns the path of a documentation page on this machine. If the page is not installed,
// it returns the page's name in the repository.
func installedDocPath(page string) string {
	path := filepath.Join(docDir, page)
	if _, err := os.Stat(path); err != nil {
		return page
	}
	return path
}

// withAdvice rewrites the commands in an error's advice. If the user gave --socket, these commands
// get the same flag, so that they talk to the same node.
func (l commandLine) withAdvice(err error) error {
	var p *problem.Error
	if !errors.As(err, &p) {
		return err
	}
	flags := ""
	for i := len(l.Argv) - 1; i > 0 && cmdline.IsFlag(l.Argv[i]); i-- { // flags before the last command word belong to the product, not to our command
		if socket, ok := strings.CutPrefix(l.Argv[i], "--socket="); ok && socket != "" {
			flags = "--socket " + problem.ShellQuote(socket)
		}
	}
	rewritten := p.Problem
	rewritten.Why, rewritten.Do = l.rewriteCommands(rewritten.Why, flags), l.rewriteCommands(problem.ForSystem(rewritten.Do), flags)
	if rewritten == p.Problem {
		return err
	}
	return &codedError{codeOf(err), &problem.Error{Problem: rewritten, Err: err}}
}
